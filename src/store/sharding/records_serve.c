/* records_serve.c runs the requests of records.h on a voter. */
#include "store/sharding/records.h"

#include "store/documents/keyspace.h"
#include "store/reading/read.h"
#include "store/sharding/levels.h"
#include "store/sharding/poll.h"
#include "store/sharding/route.h"
#include "store/writing/write.h"

#define ALL_LIVE_MS 3000u /* For this long, a reader also waits for the writes of the live voters beyond a quorum. */

static void reply_with_error(cake__forwarded_t *request, int err, const char *message)
{
    cake__buf_t out = {.alloc = request->shard->store->alloc};
    cake__put_result(&out, &(cake_result_t){.err = err, .message = message});
    cake__forwarded_reply(request, &out);
    cake__buf_free(&out);
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

void cake__put_page_request(cake__buf_t *out, const cake__pager_t *pager, uint64_t age_ms)
{
    cake__put_varint(out, age_ms);
    cake__put_varint(out, pager->lasting_ms);
    cake__put_string(out, cake__slice(pager->after, pager->after_len));
}

static void get_after(cake__reader_t *reader, cake__pager_t *pager)
{
    const cake_slice_t after = cake__get_string(reader, CAKE_KEY_MAX);
    pager->after_len = after.len;
    if (after.len > 0)
        memcpy(pager->after, after.data, after.len);
}

int cake__get_page_reply(cake__reader_t *reader, cake__pager_t *pager)
{
    pager->is_at_end = cake__get_u8(reader) != 0;
    get_after(reader, pager);
    pager->tally.records += cake__get_varint(reader);
    pager->tally.lasting += cake__get_varint(reader);
    pager->tally.digest += cake__get_u64(reader);
    pager->tally.newest = cake__max_u64(pager->tally.newest, cake__get_u64(reader));
    cake__buf_clear(&pager->records);
    cake__put_bytes(&pager->records, reader->at, cake__reader_left(reader));
    return reader->err != 0 ? reader->err : pager->records.err;
}

typedef struct {
    cake_work_t work;
    cake__forwarded_t *request;
    cake__page_verb_t verb;
    cake__pager_t pager;
    int err;
} page_read_t;

static void read_page(void *arg)
{
    page_read_t *read = arg;
    cake__store_shard_t *shard = read->request->shard;
    if (read->verb != CAKE__PAGE_CHECK)
        read->err = cake__page_read(shard->store, cake__slice_str(shard->name), &read->pager);
}

static void send_page(void *arg)
{
    page_read_t *read = arg;
    const cake__pager_t *pager = &read->pager;
    cake__buf_t out = {.alloc = pager->records.alloc};
    cake__put_result(&out, &(cake_result_t){0});
    cake__put_u8(&out, pager->is_at_end);
    cake__put_string(&out, cake__slice(pager->after, pager->after_len));
    cake__put_varint(&out, pager->tally.records);
    cake__put_varint(&out, pager->tally.lasting);
    cake__put_u64(&out, pager->tally.digest);
    cake__put_u64(&out, pager->tally.newest);
    cake__put_bytes(&out, pager->records.data, read->verb == CAKE__PAGE_READ ? pager->records.len : 0);
    if (read->err != 0 || out.err != 0)
        cake__forwarded_refuse(read->request, read->err != 0 ? read->err : out.err);
    else
        cake__forwarded_reply(read->request, &out);
    cake__buf_free(&read->pager.records);
    cake__free(out.alloc, read);
    cake__buf_free(&out);
}

/* Every quorum that has acknowledged a write includes a member of the quorum with which this node has caught up. */
static bool has_caught_up(cake__store_shard_t *shard, uint64_t age_ms)
{
    const uint64_t now_ns = cake__now_ns(shard->store->env);
    const uint64_t since_ns = now_ns - cake__min_u64(now_ns / CAKE_NS_PER_MS, age_ms) * CAKE_NS_PER_MS;
    const cake__members_t live = cake__shard_live_members(shard) & cake__layout_voters(&shard->layout);
    cake__members_t heard = shard->own;
    for (unsigned i = 0; i < shard->layout.count; i++)
        heard |= cake__shard_has_caught_up(shard, shard->layout.members[i].node_id, since_ns) ? 1u << i : 0;
    return cake__shard_suffices(shard, CAKE_QUORUM, heard) && (age_ms >= ALL_LIVE_MS || (live & ~heard) == 0);
}

static int start_read(cake__forwarded_t *request, cake__page_verb_t verb, cake__reader_t *reader)
{
    cake__store_shard_t *shard = request->shard;
    const uint64_t age_ms = cake__get_varint(reader);
    if (!has_caught_up(shard, age_ms - cake__min_u64(age_ms, request->timeout_ms))) {
        char text[CAKE__SHARD_TEXT_MAX];
        cake__members_t chosen = shard->own;
        cake_result_t result = {0};
        result.err = cake__shard_choose(shard, CAKE_QUORUM, &chosen, &result);
        cake__polls_hasten(shard->store);
        if (result.err != 0)
            reply_with_error(request, result.err, cake__shard_explain(shard, CAKE_QUORUM, &result, text));
        return result.err != 0 ? 0 : CAKE_ECONSISTENCY;
    }
    page_read_t *read = cake__calloc(shard->store->alloc, 1, sizeof *read);
    if (read == NULL)
        return CAKE_ENOMEM;
    read->request = request;
    read->verb = verb;
    read->pager.records.alloc = shard->store->alloc;
    read->pager.lasting_ms = cake__get_varint(reader);
    get_after(reader, &read->pager);
    read->work = (cake_work_t){.run = read_page, .done = send_page, .arg = read};
    cake__store_read(shard->store, cake__slice_str(shard->name), &read->work);
    return 0;
}

/* ---- Loading ----------------------------------------------------------------------------------------------------- */

static int start_load(cake__forwarded_t *request, cake__reader_t *reader)
{
    cake__store_shard_t *shard = request->shard;
    CAKE_ASSERT(cake__shard_is_voter(shard));
    cake__transaction_t write = {.options = {.level = CAKE_QUORUM, .timeout_ms = request->timeout_ms}};
    cake__page_record_t record;
    cake__reader_t counting = *reader;
    cake_hlc_t newest = 0;
    for (; cake__get_page_record(&counting, &record) && record.timestamp != 0; write.count++)
        newest = cake__max_u64(newest, record.timestamp);
    if (!cake__reader_done(&counting) || write.count == 0)
        return CAKE_EPARSE;
    if (cake_node_observe(shard->store->node, newest) != 0)
        return CAKE_EDRIFT;
    cake_edit_t *edits = cake__calloc(shard->store->alloc, write.count, sizeof *edits + sizeof(cake__edit_terms_t));
    if (edits == NULL)
        return CAKE_ENOMEM;
    cake__edit_terms_t *terms = (cake__edit_terms_t *)(edits + write.count);
    for (size_t i = 0; i < write.count && cake__get_page_record(reader, &record); i++) {
        edits[i] = (cake_edit_t){.key = cake_key_bytes(record.key.data, record.key.len),
                                 .value = record.value.data,
                                 .len = record.value.len};
        terms[i] = (cake__edit_terms_t){.as_of = record.timestamp, .ends_ms = record.expires_ms};
    }
    write.edits = edits;
    write.terms = terms;
    const int err = cake__transaction_write(shard->store, shard->name, &write, cake__reply_with_result, request);
    cake__free(shard->store->alloc, edits);
    return err;
}

void cake__serve_page(cake__forwarded_t *request, void *arg)
{
    cake__reader_t reader = cake__reader(request->body.data, request->body.len);
    const cake__page_verb_t verb = (cake__page_verb_t)(cake__get_u8(&reader) % (CAKE__PAGE_LOAD + 1));
    const int err = cake__get_varint(&reader) != request->shard->layout.load ? CAKE_ENOTJOINED
                    : verb == CAKE__PAGE_LOAD                                ? start_load(request, &reader)
                                                                             : start_read(request, verb, &reader);
    if (err == CAKE_EPARSE || err == CAKE_EINVAL)
        reply_with_error(request, err, "the records are invalid");
    else if (err == CAKE_ETOOBIG)
        reply_with_error(request, err, "a value is larger than this cluster allows; raise the limit on all nodes");
    else if (err != 0)
        cake__forwarded_refuse(request, err == CAKE_ECLOSED ? CAKE_ENOTJOINED : err);
}
