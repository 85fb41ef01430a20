/* stored_registers.c searches the backend of registers that are not open. register/disk.h describes the rows. */
#include "cluster/backup/for_server.h"
#include "register/archive.h"
#include "register/disk.h"
#include "storage/storage.h"

#include <datacake/backup.h>

/* A scan must not run inside a listing of the keyspaces, so each listing finds only the next keyspace. */
typedef struct keyspace_cursor {
    char after[CAKE__ROWS_NAME_BYTES], next[CAKE__ROWS_NAME_BYTES];
} keyspace_cursor_t;

static int note_next_keyspace(void *arg, const char *name)
{
    keyspace_cursor_t *cursor = arg;
    if (strlen(name) < sizeof cursor->next && strcmp(name, cursor->after) > 0 &&
        (cursor->next[0] == 0 || strcmp(name, cursor->next) < 0))
        memcpy(cursor->next, name, strlen(name) + 1);
    return 0;
}

static int stop_at_register(void *arg, const cake_row_t *stored)
{
    cake__paxos_row_t row;
    (void)arg;
    return cake__paxos_row_read(stored->value, &row) && !row.is_deleted;
}

int cake_registers_find_stored(cake_storage_t *storage, const char *keyspace, cake_slice_t prefix)
{
    char name[CAKE__NAME_MAX];
    keyspace_cursor_t cursor = {0};
    if (storage == NULL || keyspace == NULL || !cake__is_name(cake_slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX))
        return CAKE_EINVAL;
    if (prefix.len > CAKE_REGISTER_NAME_MAX - strlen(keyspace))
        return CAKE_ENOTFOUND;
    const size_t offset = strlen(keyspace) + 1;
    memcpy(name, keyspace, offset);
    if (prefix.len > 0)
        memcpy(name + offset, prefix.data, prefix.len);
    const cake_scan_t range = {.prefix = {name, offset + prefix.len}};
    for (;;) {
        int err = storage->ops->keyspaces(storage, note_next_keyspace, &cursor);
        if (err != 0 || cursor.next[0] == 0)
            return err != 0 ? err : CAKE_ENOTFOUND;
        err = storage->ops->scan(storage, cake_slice_str(cursor.next), &range, stop_at_register, NULL);
        if (err != 0)
            return err < 0 ? err : 0;
        memcpy(cursor.after, cursor.next, sizeof cursor.after);
        cursor.next[0] = 0;
    }
}

typedef struct {
    size_t key_at;
    int (*fn)(void *arg, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
    void *arg;
} register_visitor_t;

static int pass_register(void *arg, const cake_row_t *stored)
{
    const register_visitor_t *visitor = arg;
    cake__paxos_row_t row;
    if (!cake__paxos_row_read(stored->value, &row))
        return CAKE_ECORRUPT;
    const cake_slice_t key = {(const char *)stored->key.data + visitor->key_at, stored->key.len - visitor->key_at};
    return row.is_deleted ? 0 : visitor->fn(visitor->arg, key, row.value, row.lease.id != 0 ? row.lease.ends_ms : 0);
}

int cake__backup_read_registers(cake_storage_t *registers, const char *keyspace,
                                int (*fn)(void *arg, cake_slice_t key, cake_slice_t value, uint64_t expires_ms),
                                void *arg)
{
    return cake__registers_scan_stored(registers, keyspace, pass_register,
                                       &(register_visitor_t){strlen(keyspace) + 1, fn, arg});
}
