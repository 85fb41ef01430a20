#include "conversion/copier.h"

#include "common/clock.h"
#include "redis_client/redis_types.h"

#include <stdlib.h>

/* If existing keys are kept, an interruption must not leave half a collection, so each is built under this name. */
#define DRAFT_KEY "datacake:converting"

/* A key that expires within this time may be missing on either side, because the clocks of the nodes differ. */
#define HORIZON_MS 5000u

/* The modes data and cache store a HyperLogLog as a set of members "hll:REGISTER:RANK". A consistent database needs the
 * string of Redis, which has a header and then 6 bits for each register. */
#define HLL_MEMBER    "hll:00000:00"
#define HLL_HEADER    "HYLL\0\0\0\0\0\0\0\0\0\0\0\x80"
#define HLL_REGISTERS 16384u
#define HLL_RANK_MAX  51u
#define HLL_BYTES     (sizeof HLL_HEADER - 1 + HLL_REGISTERS * 6 / 8)

typedef struct copier {
    copy_job_t *job;
    bool is_key_begun;
    bool is_sketch; /* All members of the current set so far are those of a HyperLogLog, and are in `ranks`. */
    uint8_t ranks[HLL_REGISTERS];
} copier_t;

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

static void queue_string(port_t *target, const stored_key_t *key, cake_slice_t value)
{
    port_queue(target, WORDS(WORD("SET"), key->name, value));
    if (key->fingerprint.expires_ms != 0) {
        port_extend(target, WORD("PXAT"));
        port_extend(target, NUMBER(key->fingerprint.expires_ms));
    }
}

static bool add_to_sketch(copier_t *copier, cake_slice_t member)
{
    const char *text = member.data;
    unsigned digits = 0;
    if (member.len != sizeof HLL_MEMBER - 1)
        return false;
    for (size_t i = 0; i < member.len; i++) {
        if (HLL_MEMBER[i] == '0' && text[i] >= '0' && text[i] <= '9')
            digits = digits * 10 + (unsigned)(text[i] - '0');
        else if (text[i] != HLL_MEMBER[i])
            return false;
    }
    const unsigned index = digits / 100, rank = digits % 100;
    if (index >= HLL_REGISTERS || rank > HLL_RANK_MAX)
        return false;
    copier->ranks[index] = rank > copier->ranks[index] ? (uint8_t)rank : copier->ranks[index];
    return true;
}

/* Replaces the set with its string, also in the fingerprint. */
static void queue_sketch(copier_t *copier, stored_key_t *key)
{
    uint8_t string[HLL_BYTES + 1] = HLL_HEADER;
    for (size_t i = 0; i < HLL_REGISTERS; i++) {
        const unsigned bits = (unsigned)copier->ranks[i] << (i * 6 % 8);
        uint8_t *at = string + sizeof HLL_HEADER - 1 + i * 6 / 8;
        at[0] |= (uint8_t)bits;
        at[1] |= (uint8_t)(bits >> 8);
    }
    key->type = CAKE_RDB_STRING;
    key->fingerprint = (fingerprint_t){.expires_ms = key->fingerprint.expires_ms};
    fingerprint_add(&key->fingerprint, CAKE_RDB_STRING,
                    &(redisReply){.type = REDIS_REPLY_STRING, .str = (char *)string, .len = HLL_BYTES});
    queue_string(copier->job->target, key, (cake_slice_t){string, HLL_BYTES});
}

static bool write_elements(copier_t *copier, const stored_key_t *key, cake_slice_t name, const redisReply *chunk)
{
    port_t *target = copier->job->target;
    const size_t width = element_width(key->type);
    const size_t first = key->type == CAKE_RDB_ZSET; /* ZADD has the score before the member. */
    for (size_t at = 0; at < chunk->elements;) {
        port_queue(target, WORDS(WORD(redis_types[key->type].add_command), name));
        do {
            copier->is_sketch = copier->is_sketch && add_to_sketch(copier, reply_bytes(reply_at(chunk, at)));
            for (size_t i = 0; i < width; i++)
                port_extend(target, reply_bytes(reply_at(chunk, at + (first + i) % width)));
            at += width;
        } while (at < chunk->elements && !port_is_full(target));
        if (port_is_full(target) && !port_flush(target))
            return false;
    }
    return true;
}

/* The script gives the draft its TTL and its name in one step. RENAME alone would fail if the draft has expired. */
static void end_collection(copier_t *copier, stored_key_t *key)
{
    static const char publish[] = "redis.call('RENAME', KEYS[1], KEYS[2]) "
                                  "if ARGV[1] ~= '0' then redis.call('PEXPIREAT', KEYS[2], ARGV[1]) end";
    port_t *target = copier->job->target;
    const uint64_t expires_ms = key->fingerprint.expires_ms;
    if (key->fingerprint.elements == 0)
        return;
    if (copier->is_sketch)
        queue_sketch(copier, key);
    else if (copier->job->keeps_existing)
        port_queue(target,
                   WORDS(WORD("EVAL"), WORD(publish), WORD("2"), WORD(DRAFT_KEY), key->name, NUMBER(expires_ms)));
    else if (expires_ms != 0)
        port_queue(target, WORDS(WORD("PEXPIREAT"), key->name, NUMBER(expires_ms)));
}

static bool write_chunk(void *arg, stored_key_t *key, const redisReply *chunk)
{
    copier_t *copier = arg;
    port_t *target = copier->job->target;
    const cake_slice_t name = copier->job->keeps_existing ? WORD(DRAFT_KEY) : key->name;
    if (chunk != NULL && !copier->is_key_begun && !room_add_key(&copier->job->room, key, target->problem))
        return false;
    if (key->type == CAKE_RDB_STRING) {
        if (chunk != NULL && chunk->type == REDIS_REPLY_STRING)
            queue_string(target, key, reply_bytes(chunk));
        return !port_is_full(target) || port_flush(target);
    }
    /* SCAN can return a key twice, so the first chunk of a collection deletes any earlier copy. */
    if (!copier->is_key_begun) {
        port_queue(target, WORDS(WORD("DEL"), name));
        copier->is_sketch = key->type == CAKE_RDB_SET && copier->job->is_to_consistent;
        if (copier->is_sketch)
            memset(copier->ranks, 0, sizeof copier->ranks);
    }
    copier->is_key_begun = chunk != NULL;
    if (chunk != NULL)
        return write_elements(copier, key, name, chunk);
    end_collection(copier, key);
    return true;
}

/* ---- Pages ------------------------------------------------------------------------------------------------------- */

/* Returns the same keys as the target has them, or NULL after a problem. The caller frees the array. */
static stored_key_t *probe_copies(port_t *target, const stored_key_t *keys, size_t count)
{
    stored_key_t *copies = malloc(count * sizeof *copies);
    if (copies == NULL) {
        problem_no_memory(target->problem);
        return NULL;
    }
    memcpy(copies, keys, count * sizeof *copies);
    if (probe_keys(target, copies, count))
        return copies;
    free(copies);
    return NULL;
}

static bool skip_existing(copy_job_t *job, stored_key_t *keys, size_t count)
{
    stored_key_t *copies = probe_copies(job->target, keys, count);
    if (copies == NULL)
        return false;
    for (size_t i = 0; i < count; i++) {
        job->kept += keys[i].exists && copies[i].exists;
        keys[i].exists &= !copies[i].exists;
    }
    free(copies);
    return true;
}

static bool report_difference(const copy_job_t *job, const stored_key_t *key)
{
    return problem_set(job->target->problem, PROBLEM_FATAL, "the copy of key %s is missing or differs%s",
                       QUOTED(key->name), job->is_to_consistent ? "; if it was evicted, raise maxmemory" : "");
}

static bool verify_page(copy_job_t *job, const stored_key_t *keys, size_t count)
{
    stored_key_t *copies = probe_copies(job->target, keys, count);
    if (copies == NULL)
        return false;
    for (size_t i = 0; i < count; i++)
        copies[i].exists &= keys[i].exists;
    bool matches = read_values(job->target, copies, count, NULL, NULL);
    const uint64_t horizon_ms = wall_ms() + HORIZON_MS;
    for (size_t i = 0; matches && i < count; i++) {
        job->copied += keys[i].exists;
        if (keys[i].exists && !fingerprints_match(&keys[i].fingerprint, &copies[i].fingerprint, horizon_ms))
            matches = report_difference(job, &keys[i]);
    }
    free(copies);
    atomic_store(job->progress, job->copied);
    return matches;
}

static bool copy_page(void *arg, stored_key_t *keys, size_t count)
{
    copier_t *copier = arg;
    copy_job_t *job = copier->job;
    return probe_keys(job->source->port, keys, count) && (!job->keeps_existing || skip_existing(job, keys, count)) &&
           read_values(job->source->port, keys, count, write_chunk, copier) && port_flush(job->target) &&
           verify_page(job, keys, count);
}

/* A consistent database may have evicted a key after its page was verified. */
static bool find_evicted(void *arg, stored_key_t *keys, size_t count)
{
    const copy_job_t *job = arg;
    stored_key_t *copies = probe_copies(job->target, keys, count);
    if (copies == NULL)
        return false;
    size_t missing = 0;
    for (size_t i = 0; i < count; i++) {
        if (!copies[i].exists)
            keys[missing++] = keys[i];
    }
    free(copies);
    if (!probe_keys(job->source->port, keys, missing))
        return false;
    for (size_t i = 0; i < missing; i++) {
        const uint64_t expires_ms = keys[i].fingerprint.expires_ms;
        if (keys[i].exists && (expires_ms == 0 || expires_ms > wall_ms() + HORIZON_MS))
            return report_difference(job, &keys[i]);
    }
    return true;
}

bool delete_draft(port_t *target)
{
    port_queue(target, WORDS(WORD("DEL"), WORD(DRAFT_KEY)));
    return port_flush(target);
}

/* The walk counts some keys twice if a new leader has restarted its scan. */
static bool recount_keys(copy_job_t *job)
{
    port_queue(job->source->port, WORDS(WORD("DBSIZE")));
    redisReply *replies = port_run(job->source->port);
    if (replies == NULL)
        return false;
    job->copied = (uint64_t)reply_at(replies, 0)->integer;
    freeReplyObject(replies);
    return true;
}

bool copy_keys(copy_job_t *job)
{
    copier_t copier = {.job = job};
    return walk_keys(job->source, copy_page, &copier) && (!job->keeps_existing || delete_draft(job->target)) &&
           (job->is_to_consistent ? walk_keys(job->source, find_evicted, job) : recount_keys(job));
}
