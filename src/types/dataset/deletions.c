#include "types/dataset/deletions.h"

#include "base/map.h"
#include "types/dataset/object.h"

#define HASH_BITS   50u
#define ERASED      UINT64_C(0)         /* An import has replaced the entry with this ID. */
#define IS_IMPORTED (UINT32_C(1) << 31) /* An entry with this bit in its link may follow newer entries. */

_Static_assert((CAKE__DELETION_DBS * CAKE__BUCKETS - 1) == UINT64_MAX >> HASH_BITS, "Every ID must name a database.");

typedef struct cake__deletion_page {
    uint64_t ids[CAKE__DELETION_PAGE];
    uint64_t versions[CAKE__DELETION_PAGE];
    uint32_t links[CAKE__DELETION_PAGE]; /* The next entry of the chain is this many positions older, unless 0. */
} page_t;

/* ---- Entries ----------------------------------------------------------------------------------------------------- */

static uint64_t id_of(unsigned db, cake_slice_t key)
{
    const uint64_t place = (uint64_t)db * CAKE__BUCKETS + cake__bucket_of(key);
    return cake__max_u64(place << HASH_BITS | cake__hash_bytes(key.data, key.len) >> (64 - HASH_BITS), ERASED + 1);
}

static unsigned db_of(uint64_t id)
{
    return (unsigned)(id >> HASH_BITS) / CAKE__BUCKETS;
}

static unsigned bucket_of(uint64_t id)
{
    return (unsigned)(id >> HASH_BITS) % CAKE__BUCKETS;
}

static bool is_in(uint64_t id, unsigned db, const cake__bucket_set_t *buckets)
{
    return id != ERASED && db_of(id) == db && cake__bucket_set_has(buckets, bucket_of(id));
}

static size_t page_of(uint64_t position)
{
    return (size_t)((position - 1) / CAKE__DELETION_PAGE % CAKE__DELETION_PAGES);
}

static size_t index_of(uint64_t position)
{
    return (size_t)((position - 1) % CAKE__DELETION_PAGE);
}

/* The ring has overwritten the entries up to this position. */
static uint64_t last_lost(const cake__deletions_t *deletions)
{
    return deletions->count - cake__min_u64(deletions->count, CAKE__DELETIONS_MAX);
}

static uint64_t next_in_chain(const page_t *page, uint64_t position)
{
    const uint32_t distance = page->links[index_of(position)] & ~IS_IMPORTED;
    return distance == 0 ? 0 : position - distance;
}

void cake__deletions_free(cake__deletions_t *deletions)
{
    for (size_t db = 0; db < CAKE__DELETION_DBS; db++)
        cake__free(deletions->alloc, deletions->horizons[db]);
    for (size_t i = 0; i < CAKE__DELETION_PAGES; i++)
        cake__free(deletions->alloc, deletions->pages[i]);
}

/* ---- Horizons ---------------------------------------------------------------------------------------------------- */

static uint64_t horizon_of(const cake__deletions_t *deletions, unsigned db, unsigned bucket)
{
    return deletions->horizons[db] != NULL ? deletions->horizons[db][bucket] : deletions->floors[db];
}

/* Without memory for the array, the horizon of the whole database can only rise. */
static void set_horizon(cake__deletions_t *deletions, unsigned db, unsigned bucket, uint64_t version)
{
    uint64_t **horizons = &deletions->horizons[db];
    deletions->newest = cake__max_u64(deletions->newest, version);
    if (*horizons == NULL && (*horizons = cake__malloc(deletions->alloc, CAKE__BUCKETS * sizeof **horizons)) != NULL) {
        for (size_t i = 0; i < CAKE__BUCKETS; i++)
            (*horizons)[i] = deletions->floors[db];
    }
    if (*horizons != NULL)
        (*horizons)[bucket] = version;
    else
        deletions->floors[db] = cake__max_u64(deletions->floors[db], version);
}

static void lose_entry(cake__deletions_t *deletions, uint64_t id, uint64_t version)
{
    if (id != ERASED && version > horizon_of(deletions, db_of(id), bucket_of(id)))
        set_horizon(deletions, db_of(id), bucket_of(id), version);
}

void cake__deletions_forget(cake__deletions_t *deletions, unsigned db, uint64_t version)
{
    if (db >= CAKE__DELETION_DBS)
        return;
    cake__free(deletions->alloc, deletions->horizons[db]);
    deletions->horizons[db] = NULL;
    deletions->floors[db] = version;
    deletions->newest = cake__max_u64(deletions->newest, version);
}

/* ---- Adding and finding ------------------------------------------------------------------------------------------ */

/* A key that is deleted again and again, such as a queue, skips its own earlier entry, so its chain stays short. */
static void append_entry(cake__deletions_t *deletions, uint64_t id, uint64_t version, uint32_t flag)
{
    const uint64_t position = deletions->count + 1;
    const size_t at = index_of(position);
    page_t **page = &deletions->pages[page_of(position)];
    uint64_t *chain = &deletions->chains[id % CAKE__DELETION_CHAINS], next = *chain;
    if (*page == NULL && (*page = cake__malloc(deletions->alloc, sizeof **page)) == NULL) {
        lose_entry(deletions, id, version);
        return;
    }
    if (position > CAKE__DELETIONS_MAX)
        lose_entry(deletions, (*page)->ids[at], (*page)->versions[at]);
    deletions->count = *chain = position;
    if (next > last_lost(deletions) && deletions->pages[page_of(next)]->ids[index_of(next)] == id)
        next = next_in_chain(deletions->pages[page_of(next)], next);
    (*page)->ids[at] = id;
    (*page)->versions[at] = version;
    (*page)->links[at] = (next > last_lost(deletions) ? (uint32_t)(position - next) : 0) | flag;
    deletions->newest = cake__max_u64(deletions->newest, version);
}

void cake__deletions_add(cake__deletions_t *deletions, unsigned db, cake_slice_t key, uint64_t version)
{
    if (db < CAKE__DELETION_DBS)
        append_entry(deletions, id_of(db, key), version, 0);
}

cake__change_verdict_t cake__deletions_find(const cake__deletions_t *deletions, unsigned db, cake_slice_t key,
                                            uint64_t version)
{
    CAKE_ASSERT(db < CAKE__DELETION_DBS);
    if (version >= deletions->newest)
        return CAKE__KEY_UNCHANGED;
    const uint64_t id = id_of(db, key);
    for (uint64_t position = deletions->chains[id % CAKE__DELETION_CHAINS]; position > last_lost(deletions);) {
        const page_t *page = deletions->pages[page_of(position)];
        const size_t at = index_of(position);
        if (page->versions[at] > version && page->ids[at] == id)
            return CAKE__KEY_CHANGED;
        if (page->versions[at] <= version && (page->links[at] & IS_IMPORTED) == 0)
            break;
        position = next_in_chain(page, position);
    }
    return version < horizon_of(deletions, db, bucket_of(id)) ? CAKE__KEY_MAY_HAVE_CHANGED : CAKE__KEY_UNCHANGED;
}

/* ---- Moves ------------------------------------------------------------------------------------------------------- */

void cake__deletions_export(const cake__deletions_t *deletions, unsigned db, const cake__bucket_set_t *buckets,
                            uint64_t least_horizon, cake__buf_t *out)
{
    uint64_t horizons[CAKE__BUCKETS] = {0}, first = deletions->count + 1;
    size_t count = 0;
    for (uint64_t position = deletions->count; position > last_lost(deletions); position--) {
        const page_t *page = deletions->pages[page_of(position)];
        const uint64_t id = page->ids[index_of(position)];
        if (!is_in(id, db, buckets))
            continue;
        if (count++ < CAKE__CARRIED_MAX)
            first = position;
        else
            horizons[bucket_of(id)] = cake__max_u64(horizons[bucket_of(id)], page->versions[index_of(position)]);
    }
    cake__put_bytes(out, buckets, sizeof *buckets);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (cake__bucket_set_has(buckets, bucket))
            cake__put_varint(
                out, cake__max_u64(cake__max_u64(horizons[bucket], least_horizon), horizon_of(deletions, db, bucket)));
    }
    for (uint64_t position = first; position <= deletions->count; position++) {
        const page_t *page = deletions->pages[page_of(position)];
        if (!is_in(page->ids[index_of(position)], db, buckets))
            continue;
        cake__put_u64(out, page->ids[index_of(position)]);
        cake__put_varint(out, page->versions[index_of(position)]);
    }
}

static uint64_t read_version(cake__reader_t *reader)
{
    const uint64_t version = cake__get_varint(reader);
    reader->err = version > CAKE__VERSION_MAX ? CAKE_EPARSE : reader->err;
    return version;
}

/* Parses the output of cake__deletions_export into `deletions`. With NULL, the function only validates the input. */
static bool read_export(cake__deletions_t *deletions, unsigned db, const cake__bucket_set_t *buckets,
                        cake__reader_t reader)
{
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (!cake__bucket_set_has(buckets, bucket))
            continue;
        const uint64_t horizon = read_version(&reader);
        if (deletions != NULL)
            set_horizon(deletions, db, bucket, horizon);
    }
    while (cake__reader_left(&reader) > 0 && reader.err == 0) {
        const uint64_t id = cake__get_u64(&reader), version = read_version(&reader);
        if (!is_in(id, db, buckets))
            return false;
        if (deletions != NULL)
            append_entry(deletions, id, version, IS_IMPORTED);
    }
    return reader.err == 0;
}

/* The import erases this journal's own entries for the buckets, because the move has caused them, and no client. */
bool cake__deletions_import(cake__deletions_t *deletions, unsigned db, cake_slice_t exported)
{
    cake__reader_t reader = cake__reader(exported.data, exported.len);
    const cake__bucket_set_t *buckets = (const cake__bucket_set_t *)cake__get_bytes(&reader, sizeof *buckets);
    if (db >= CAKE__DELETION_DBS || reader.err != 0 || !read_export(NULL, db, buckets, reader))
        return false;
    for (uint64_t position = deletions->count; position > last_lost(deletions); position--) {
        uint64_t *id = &deletions->pages[page_of(position)]->ids[index_of(position)];
        *id = is_in(*id, db, buckets) ? ERASED : *id;
    }
    return read_export(deletions, db, buckets, reader);
}

/* ---- Snapshots --------------------------------------------------------------------------------------------------- */

void cake__deletions_save(const cake__deletions_t *deletions, cake__buf_t *out)
{
    const uint64_t last_omitted = deletions->count - cake__min_u64(deletions->count, CAKE__CARRIED_MAX);
    uint64_t omitted[CAKE__DELETION_DBS] = {0};
    for (uint64_t position = last_lost(deletions) + 1; position <= last_omitted; position++) {
        const page_t *page = deletions->pages[page_of(position)];
        const uint64_t id = page->ids[index_of(position)];
        if (id != ERASED)
            omitted[db_of(id)] = cake__max_u64(omitted[db_of(id)], page->versions[index_of(position)]);
    }
    for (unsigned db = 0; db < CAKE__DELETION_DBS; db++) {
        const uint64_t *horizons = deletions->horizons[db];
        cake__put_varint(out, cake__max_u64(omitted[db], horizons == NULL ? deletions->floors[db] : 0));
        cake__put_u8(out, horizons != NULL);
        for (unsigned bucket = 0; horizons != NULL && bucket < CAKE__BUCKETS; bucket++)
            cake__put_varint(out, horizons[bucket]);
    }
    for (uint64_t position = last_omitted + 1; position <= deletions->count; position++) {
        const page_t *page = deletions->pages[page_of(position)];
        if (page->ids[index_of(position)] == ERASED)
            continue;
        cake__put_u64(out, page->ids[index_of(position)]);
        cake__put_varint(out, page->versions[index_of(position)]);
    }
}

bool cake__deletions_load(cake__deletions_t *deletions, cake_slice_t saved)
{
    cake__reader_t reader = cake__reader(saved.data, saved.len);
    for (unsigned db = 0; db < CAKE__DELETION_DBS; db++) {
        const uint64_t least = read_version(&reader);
        const bool has_array = cake__get_u8(&reader) != 0;
        cake__deletions_forget(deletions, db, least);
        for (unsigned bucket = 0; has_array && bucket < CAKE__BUCKETS; bucket++)
            set_horizon(deletions, db, bucket, cake__max_u64(read_version(&reader), least));
    }
    for (uint64_t highest = 0; cake__reader_left(&reader) > 0 && reader.err == 0;) {
        const uint64_t id = cake__get_u64(&reader), version = read_version(&reader);
        append_entry(deletions, id, version, version < highest ? IS_IMPORTED : 0);
        highest = cake__max_u64(highest, version);
    }
    return reader.err == 0;
}
