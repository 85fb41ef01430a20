/* new_identity.c forks the identity in the storage backends of a backup. */
#include "cluster/backup/new_identity.h"

#include "cluster/backup/for_server.h"
#include "group/inventory/identity.h"
#include "register/archive.h"
#include "store/replicas/cluster_uuid.h"

#define ENCODED_MAX 128u /* A forked identity has no survivors and no rival. */

static int write_meta(cake_storage_t *storage, cake_slice_t encoded)
{
    const cake_meta_write_t meta = {cake__slice_str(CAKE__CLUSTER_META), encoded};
    return storage == NULL ? 0 : storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1});
}

static int read_original(cake_storage_t *store, cake_storage_t *registers, cake_storage_t *wal, cake__identity_t *out)
{
    int err = store == NULL ? CAKE_ENOTFOUND : cake__identity_read_meta(store, out);
    if (err == CAKE_ENOTFOUND && registers != NULL)
        err = cake__registers_read_stored_identity(registers, out);
    if (err == CAKE_ENOTFOUND && wal != NULL)
        err = cake__wal_read_identity(wal, out);
    return err;
}

int cake__backup_read_uuid(cake_storage_t *store, cake_storage_t *registers, char uuid[CAKE_UUID_TEXT_MAX])
{
    cake__identity_t identity;
    const int err = read_original(store, registers, NULL, &identity);
    uuid[0] = 0;
    if (err == 0)
        cake__uuid_format(&identity.uuid, uuid);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

/* A backup from before the first voters names no original. The two clusters then count as unrelated if they meet. */
int cake__identity_restore(cake_storage_t *store, cake_storage_t *registers, cake_storage_t *wal, uint64_t unix_ms,
                           uint64_t random)
{
    const cake__uuid_t uuid = cake__uuid_make(unix_ms, random);
    cake__identity_t identity;
    uint8_t bytes[ENCODED_MAX];
    cake__buf_t encoded = {.data = bytes, .capacity = sizeof bytes, .max = sizeof bytes};
    int err = read_original(store, registers, wal, &identity);
    if (err == CAKE_ENOTFOUND)
        cake__identity_init(&identity, &uuid);
    else if (err != 0)
        return err;
    cake__identity_fork(&identity, &uuid);
    cake__identity_encode(&identity, &encoded);
    err = encoded.err != 0 ? encoded.err : write_meta(store, cake__buf_slice(&encoded));
    if (err == 0)
        err = write_meta(registers, cake__buf_slice(&encoded));
    if (err == 0 && wal != NULL)
        err = cake__wal_write_identity(wal, cake__buf_slice(&encoded));
    return err;
}
