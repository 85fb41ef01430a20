/* found.c edits the metas of a restored store (found.h). */
#include "store/replicas/found.h"

#include "store/replicas/retire.h"
#include "store/store.h"

#include <stdio.h>

#define META_NAME_BYTES 256u

static int read_node_id(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    (void)cake__get_u8(&reader);
    if (cake__slice_equal(name, cake__slice_str(CAKE__IDENTITY_META)))
        *(uint16_t *)arg = cake__get_u16(&reader);
    return 0;
}

static int find_node_id(cake_storage_t *storage, uint16_t *node_id)
{
    *node_id = 0;
    const int err = storage->ops->metas(storage, 0, cake__slice_str(CAKE__IDENTITY_META), read_node_id, node_id);
    return err == 0 && *node_id == 0 ? CAKE_ENOTFOUND : err;
}

int cake__store_check_stored(cake_storage_t *storage)
{
    uint16_t node_id;
    return find_node_id(storage, &node_id);
}

typedef struct {
    char own_entry[META_NAME_BYTES]; /* This meta stays, because it makes the node a replica. */
    cake__buf_t names;
    size_t count;
} peer_metas_t;

static int note_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    peer_metas_t *metas = arg;
    if (!cake__slice_equal(name, cake__slice_str(metas->own_entry))) {
        cake__put_string(&metas->names, name);
        metas->count++;
    }
    return metas->names.err;
}

static int erase_and_join(cake_storage_t *storage, const peer_metas_t *metas)
{
    cake__reader_t names = cake__reader(metas->names.data, metas->names.len);
    cake_meta_write_t *writes = cake__calloc(metas->names.alloc, metas->count + 2, sizeof *writes);
    if (writes == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < metas->count; i++)
        writes[i].name = cake__get_string(&names, META_NAME_BYTES);
    writes[metas->count] = (cake_meta_write_t){cake__slice_str(CAKE_JOINED_META), cake__slice_str("\1")};
    writes[metas->count + 1].name = cake__slice_str(CAKE__RETIRED_META); /* A drain concerns only the old cluster. */
    const int err = storage->ops->write(storage, &(cake_batch_t){.metas = writes, .meta_count = metas->count + 2});
    cake__free(metas->names.alloc, writes);
    return err;
}

/* The prefixes are those of registry.c, contacts.c, features.c and settle.c. A store without a base counts by its
 * registry. */
int cake__store_found(cake_storage_t *storage)
{
    static const char *const prefixes[] = {"replica/", "contact/", "version/", "base"};
    peer_metas_t metas = {.names.alloc = &cake__libc_alloc};
    uint16_t node_id;
    int err = find_node_id(storage, &node_id);
    snprintf(metas.own_entry, sizeof metas.own_entry, "replica/%u", node_id);
    for (size_t i = 0; err == 0 && i < CAKE_COUNT_OF(prefixes); i++)
        err = storage->ops->metas(storage, 0, cake__slice_str(prefixes[i]), note_meta, &metas);
    if (err == 0)
        err = erase_and_join(storage, &metas);
    cake__buf_free(&metas.names);
    return err;
}
