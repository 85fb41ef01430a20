/* keyspaces.h lists the keyspaces of a storage backend. A callback must not call the backend, so code that reads each
 * keyspace collects the names first. */
#ifndef DATACAKE_APP_BACKUP_KEYSPACES_H
#define DATACAKE_APP_BACKUP_KEYSPACES_H

#include "common/text.h"

#include <string.h>

#include <datacake/storage.h>

static inline int keyspaces_append(void *arg, const char *name)
{
    text_t *names = arg;
    text_append(names, name, strlen(name) + 1);
    return names->failed ? CAKE_ENOMEM : 0;
}

/* Appends each name with its terminating zero byte. */
static inline int keyspaces_list(cake_storage_t *storage, text_t *names)
{
    return storage->ops->keyspaces(storage, keyspaces_append, names);
}

#endif
