/* keyspaces.h lists the keyspaces of a storage backend. A callback must not call the backend, so code that reads each
 * keyspace collects the names first. */
#ifndef CAKE_DATADIR_KEYSPACES_H
#define CAKE_DATADIR_KEYSPACES_H

#include "base/bytes.h"

#include <string.h>

#include <datacake/storage.h>

static inline int keyspaces_append(void *arg, const char *name)
{
    cake__buf_t *names = arg;
    cake__put_bytes(names, name, strlen(name) + 1);
    return names->err;
}

/* Appends each name with its terminating zero byte. */
static inline int keyspaces_list(cake_storage_t *storage, cake__buf_t *names)
{
    return storage->ops->keyspaces(storage, keyspaces_append, names);
}

#endif
