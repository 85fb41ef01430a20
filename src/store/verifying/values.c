/* values.c implements values.h. */
#include "store/verifying/values.h"

#include "storage/checksum.h"
#include "store/documents/keyspace.h"

#define READ_BYTES_MAX (4u << 20) /* A read ends after the value that exceeds this total. */

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__digests_t *out;
    size_t at;
    size_t bytes;
} reading_t;

/* A row that is gone keeps its dot, but each replica removes the value at its own time. */
static int on_row(void *arg, const cake_row_t *row)
{
    reading_t *reading = arg;
    cake__digests_t *out = reading->out;
    while (reading->at < out->count && memcmp(&out->ids[reading->at], &row->id, sizeof row->id) != 0)
        reading->at++;
    if (reading->at == out->count)
        return CAKE_EINTERNAL;
    const cake_record_t record = cake__row_record(row);
    const cake__value_t value = cake__row_value(row);
    const uint64_t version = cake__mix64(cake__mix64(cake__mix64(row->hlc) + row->dot.actor) + row->dot.seq) | 1;
    if (!cake__compare_is_gone(&record, &value))
        out->digests[reading->at] = (cake__value_digest_t){version, cake__stored_hash(row->value, 0)};
    reading->at++;
    reading->bytes += row->value.len;
    return reading->bytes > READ_BYTES_MAX ? CAKE_ETOOBIG : 0;
}

/* A backend does not say which row is damaged, so the rows after an error are read one by one. */
void cake__digests_read(void *digests)
{
    cake__digests_t *out = digests;
    cake_storage_t *storage = out->keyspace->store->storage;
    reading_t reading = {.out = out};
    CAKE_ASSERT(out->count <= CAKE__DIGESTS_MAX);
    memset(out->digests, 0, sizeof out->digests);
    memset(out->is_damaged, 0, sizeof out->is_damaged);
    out->err = 0;
    for (size_t step = out->count; out->err == 0 && reading.at < out->count;) {
        const size_t first = reading.at;
        const int err = storage->ops->fetch(storage, cake__slice_str(out->keyspace->name), &out->ids[first], step,
                                            on_row, &reading);
        if (reading.bytes > READ_BYTES_MAX) {
            out->count = reading.at;
        } else if (err == CAKE_ECORRUPT && step > 1) {
            step = 1;
        } else {
            out->is_damaged[first] = err == CAKE_ECORRUPT;
            out->err = err == CAKE_ECORRUPT ? 0 : err;
            reading.at = first + step;
        }
    }
}

/* ---- Comparing --------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__digests_t own;
    bool is_skipped[CAKE__VERIFY_PEERS_MAX];
    cake__value_digest_t theirs[][CAKE__DIGESTS_MAX]; /* Each peer has one entry. */
} comparison_t;

/* Returns CAKE_EPARSE if the peer runs version 0.5.0 or older, and CAKE_ENOTFOUND if it lacks the keyspace. */
static int ask_peer(const cake__verifying_t *verifying, const cake__digests_t *own, uint16_t node_id,
                    cake__value_digest_t *out)
{
    cake__compare_answer_t answer;
    cake__buf_t request = {.alloc = verifying->store->alloc};
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_VALUES, 0);
    cake__put_bytes(&request, own->ids, own->count * sizeof own->ids[0]);
    const int err = cake__compare_ask(verifying->store, node_id, &request, &answer);
    for (size_t i = 0; err == 0 && i < own->count && cake__reader_left(&answer.reader) >= sizeof *out; i++) {
        out[i].version = cake__get_u64(&answer.reader);
        out[i].value = cake__get_u64(&answer.reader);
    }
    cake__compare_end(&answer);
    cake__buf_free(&request);
    return err;
}

static int ask_peers(cake__verifying_t *verifying, comparison_t *comparison)
{
    for (size_t i = 0; i < verifying->peer_count; i++) {
        memset(comparison->theirs[i], 0, sizeof comparison->theirs[i]);
        const int err = comparison->is_skipped[i]
                            ? 0
                            : ask_peer(verifying, &comparison->own, verifying->peers[i], comparison->theirs[i]);
        if (err == CAKE_ECLOSED || err == CAKE_ENOMEM)
            return err;
        comparison->is_skipped[i] |= err != 0;
        if (err != 0 && err != CAKE_EPARSE && err != CAKE_ENOTFOUND)
            verifying->values_errs[i] = err;
    }
    return 0;
}

static size_t count_peers_with(const cake__verifying_t *verifying, const comparison_t *comparison, size_t index,
                               cake__value_digest_t digest)
{
    size_t count = 0;
    for (size_t i = 0; i < verifying->peer_count; i++)
        count += memcmp(&comparison->theirs[i][index], &digest, sizeof digest) == 0;
    return count;
}

/* The value that most replicas have is right. With values A, B and B on nodes 1, 2 and 3, node 1 repairs its row, and
 * node 2 reports node 1 as different. With only A and B, both nodes report the difference, and keep their values. */
static int judge_value(cake__verifying_t *verifying, const comparison_t *comparison, size_t index,
                       const cake_record_t *record)
{
    const cake_id_t *id = &record->id;
    const cake__value_digest_t own = comparison->own.digests[index];
    if (comparison->own.is_damaged[index])
        return cake__verify_document(verifying, id, 0);
    size_t rival = 0, rival_votes = 0;
    for (size_t i = 0; own.version != 0 && i < verifying->peer_count; i++) {
        const cake__value_digest_t theirs = comparison->theirs[i][index];
        const bool differs = theirs.version == own.version && theirs.value != own.value;
        const size_t votes = differs ? count_peers_with(verifying, comparison, index, theirs) : 0;
        rival = votes > rival_votes ? i : rival;
        rival_votes = cake__max_u64(votes, rival_votes);
    }
    if (rival_votes == 0)
        return 0;
    if (rival_votes > count_peers_with(verifying, comparison, index, own) + 1)
        return cake__verify_document(verifying, id, verifying->peers[rival]);
    cake__compared_row_t row;
    const bool has_key = cake__verify_read(verifying, record, &row) == 0;
    cake__verify_tell(verifying, CAKE_DAMAGE_DIFFERENT, verifying->peers[rival], id,
                      has_key ? row.value.key : cake__slice(NULL, 0), false);
    return 0;
}

int cake__verify_values(cake__verifying_t *verifying, const cake_record_t *rows, size_t count)
{
    const cake_alloc_t *alloc = verifying->store->alloc;
    comparison_t *comparison =
        cake__calloc(alloc, 1, sizeof *comparison + verifying->peer_count * sizeof comparison->theirs[0]);
    if (comparison == NULL)
        return CAKE_ENOMEM;
    cake__digests_t *own = &comparison->own;
    own->keyspace = verifying->keyspace;
    int err = 0;
    for (size_t first = 0; err == 0 && first < count; first += own->count) {
        own->count = cake__min_u64(count - first, CAKE__DIGESTS_MAX);
        for (size_t i = 0; i < own->count; i++)
            own->ids[i] = rows[first + i].id;
        err = cake__verify_run_read(verifying->keyspace, cake__digests_read, own);
        if (err == 0 && own->err != 0) {
            cake__log(verifying->store->log, CAKE_LOG_WARN, "verify: cannot read all values of keyspace %s: %s",
                      verifying->keyspace->name, cake_strerror(own->err));
            verifying->report->not_compared++;
            break;
        }
        err = err != 0 ? err : ask_peers(verifying, comparison);
        for (size_t i = 0; err == 0 && i < own->count; i++)
            err = judge_value(verifying, comparison, i, &rows[first + i]);
    }
    cake__free(alloc, comparison);
    return err;
}
