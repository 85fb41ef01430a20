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

/* Nothing shows which of two values is right. Even a majority may have copied its value from the damaged replica. */
static void report_difference(cake__verifying_t *verifying, uint16_t node_id, const cake_record_t *record)
{
    cake__compared_row_t row;
    const bool has_key = cake__verify_read(verifying, record, &row) == 0;
    cake__verify_tell(verifying, CAKE_DAMAGE_DIFFERENT, node_id, &record->id,
                      has_key ? row.value.key : cake__slice(NULL, 0), false);
}

/* Compares the rows from *next on, and advances *next. The peer's reply ends early if its values are large. */
static int compare_some(cake__verifying_t *verifying, const cake__digests_t *own, const cake_record_t *rows,
                        uint16_t node_id, size_t *next)
{
    cake__compare_answer_t answer;
    cake__buf_t request = {.alloc = verifying->store->alloc};
    const size_t first = *next;
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_VALUES, 0);
    cake__put_bytes(&request, own->ids + first, (own->count - first) * sizeof own->ids[0]);
    const int err = cake__compare_ask(verifying->store, node_id, &request, &answer);
    for (; err == 0 && *next < own->count && cake__reader_left(&answer.reader) >= sizeof own->digests[0]; ++*next) {
        const uint64_t version = cake__get_u64(&answer.reader);
        const uint64_t value = cake__get_u64(&answer.reader);
        if (version != 0 && version == own->digests[*next].version && value != own->digests[*next].value)
            report_difference(verifying, node_id, &rows[*next]);
    }
    cake__compare_end(&answer);
    cake__buf_free(&request);
    return err == 0 && *next == first ? CAKE_EINTERNAL : err;
}

/* Returns CAKE_EPARSE if the peer runs version 0.5.0 or older, and CAKE_ENOTFOUND if it lacks the keyspace. */
static int compare_with_peer(cake__verifying_t *verifying, const cake__digests_t *own, const cake_record_t *rows,
                             uint16_t node_id)
{
    int err = 0;
    for (size_t next = 0; err == 0 && next < own->count;)
        err = compare_some(verifying, own, rows, node_id, &next);
    if (err == CAKE_EPARSE)
        cake__log(verifying->store->log, CAKE_LOG_WARN,
                  "verify: node %u is older than 0.6.0, so keyspace %s is compared with it only by version", node_id,
                  verifying->keyspace->name);
    return err;
}

static int check_rows(cake__verifying_t *verifying, const cake__digests_t *own, const cake_record_t *rows,
                      bool *is_skipped)
{
    int err = 0;
    for (size_t i = 0; err == 0 && i < own->count; i++)
        err = own->is_damaged[i] ? cake__verify_document(verifying, &own->ids[i]) : 0;
    for (size_t i = 0; err == 0 && i < verifying->peer_count; i++) {
        const int failure = is_skipped[i] ? 0 : compare_with_peer(verifying, own, rows, verifying->peers[i]);
        is_skipped[i] |= failure != 0;
        if (failure == CAKE_ECLOSED || failure == CAKE_ENOMEM)
            err = failure;
        else if (failure != 0 && failure != CAKE_EPARSE && failure != CAKE_ENOTFOUND)
            verifying->values_errs[i] = failure;
    }
    return err;
}

int cake__verify_values(cake__verifying_t *verifying, const cake_record_t *rows, size_t count)
{
    bool is_skipped[CAKE__VERIFY_PEERS_MAX] = {false};
    cake__digests_t *own = cake__calloc(verifying->store->alloc, 1, sizeof *own);
    if (own == NULL)
        return CAKE_ENOMEM;
    own->keyspace = verifying->keyspace;
    int err = 0;
    for (size_t first = 0; err == 0 && own->err == 0 && first < count; first += own->count) {
        own->count = cake__min_u64(count - first, CAKE__DIGESTS_MAX);
        for (size_t i = 0; i < own->count; i++)
            own->ids[i] = rows[first + i].id;
        err = cake__verify_run_read(verifying->keyspace, cake__digests_read, own);
        if (err == 0 && own->err == 0)
            err = check_rows(verifying, own, &rows[first], is_skipped);
    }
    if (own->err != 0) {
        cake__log(verifying->store->log, CAKE_LOG_WARN, "verify: cannot read all values of keyspace %s: %s",
                  verifying->keyspace->name, cake_strerror(own->err));
        verifying->report->not_compared++;
    }
    cake__free(verifying->store->alloc, own);
    return err;
}
