/* gather.c builds the reply of a command from the replies of its pieces (routing.h). */
#include "storage/storage.h"
#include "resp/modes/merging/merging.h"
#include "resp/protocol/reply_reader.h"

/* This struct collects the replies of the pieces. */
typedef struct {
    cake__buf_t error; /* The buffer has the first error reply. */
    cake__buf_t items;
    int64_t sum;
    size_t succeeded;
} joined_t;

static void reply_failure(const cake__resp_call_t *call, const cake__scatter_part_t *part, const cake__reply_t *reply)
{
    const char *problem = part->problem.err == 0 ? (const char *)part->problem.data : cake_strerror(part->err);
    const bool is_unknown = part->err == CAKE_EUNCERTAIN && !cake__has_no_effects(call->command);
    if (is_unknown)
        cake__reply_error(reply, "UNCERTAIN %s", problem);
    else if (part->err == CAKE_EUNAVAILABLE && part->shard->layout.load != 0)
        cake__reply_error(reply, "LOADING %s", problem);
    else if (part->err == CAKE_EUNAVAILABLE)
        cake__reply_error(reply, "MISCONF %s; every replica must serve the keyspace in mode data or cache", problem);
    else if (part->err == CAKE_EUNCERTAIN || part->err == CAKE_ECONSISTENCY || part->err == CAKE_ECLOSED)
        cake__reply_failure(reply, CAKE_ENOTENOUGHNODES, problem);
    else
        cake__reply_failure(reply, part->err == CAKE_ENOTJOINED ? CAKE_EBUSY : part->err, problem);
}

/* After the last page of a shard, the scan continues at the start of the next shard. */
static void reply_page(const cake__resp_call_t *call, const cake__store_shard_t *shard, cake_slice_t reply)
{
    cake__reader_t reader = cake__reader(reply.data, reply.len);
    int64_t cursor = 0;
    (void)cake__reply_take_number(&reader);
    (void)cake__resp_integer(cake__reply_take_bulk(&reader), &cursor);
    const uint64_t index = (shard->index + (cursor == 0)) % shard->keyspace->definition.shard_count;
    cake__reply_array(&call->reply, 2);
    cake__reply_digits(&call->reply, index << CAKE__SHARD_CURSOR_BITS | (uint64_t)cursor);
    cake__put_bytes(call->reply.out, reader.at, cake__reader_left(&reader));
}

static void pass_on(cake__scatter_t *scatter, const cake__resp_call_t *call)
{
    const cake__scatter_part_t *part = scatter->pieces[scatter->next].part;
    const cake_slice_t reply = cake__scatter_take(scatter);
    if (reply.len == 0)
        reply_failure(call, part, &call->reply);
    else if (call->command->spread == SPREAD_SCAN && !cake__reply_is_error(reply))
        reply_page(call, part->shard, reply);
    else
        cake__put_bytes(call->reply.out, reply.data, reply.len);
}

static void add_reply(cake__resp_call_t *call, joined_t *joined, cake_slice_t reply)
{
    const cake__spread_t spread = call->command->spread;
    cake__reader_t reader = cake__reader(reply.data, reply.len);
    joined->succeeded++;
    if (spread == SPREAD_RANDOM) {
        if (cake__reply_is_null(reply) || cake__draw_u64(call->txn->store->env) % (uint64_t)++joined->sum != 0)
            return;
        joined->items.len = 0;
    } else if (spread != SPREAD_OK) {
        const bool overflows = __builtin_add_overflow(joined->sum, cake__reply_take_number(&reader), &joined->sum);
        if (overflows && joined->error.len == 0)
            cake__reply_error(&(cake__reply_t){&joined->error, 2}, "ERR a shard has replied with an impossible count");
    }
    const cake_slice_t rest = cake__slice(reader.at, spread == SPREAD_OK ? 0 : cake__reader_left(&reader));
    if (spread == SPREAD_VALUES)
        ++*(cake__reply_is_null(rest) ? &call->misses : &call->hits);
    cake__put_bytes(&joined->items, rest.data, rest.len);
}

static void reply_joined(cake__resp_call_t *call, joined_t *joined)
{
    const cake__spread_t spread = call->command->spread;
    if (joined->items.err != 0 || joined->error.err != 0) {
        cake__reply_failure(&call->reply, joined->items.err == CAKE_ETOOBIG ? CAKE_ETOOBIG : CAKE_ENOMEM,
                            joined->items.err == CAKE_ETOOBIG ? CAKE__REPLY_TOO_LONG : NULL);
    } else if (joined->error.len > 0 && joined->succeeded > 0 && cake__may_write(call->command)) {
        cake__reply_error(&call->reply, "UNCERTAIN the command has succeeded for only %zu of its keys: %.*s",
                          joined->succeeded, (int)joined->error.len - 3, (const char *)joined->error.data + 1);
    } else if (joined->error.len > 0) {
        cake__put_bytes(call->reply.out, joined->error.data, joined->error.len);
    } else if (spread == SPREAD_OK) {
        cake__reply_ok(&call->reply);
    } else if (spread == SPREAD_SUM || spread == SPREAD_COUNT) {
        cake__reply_integer(&call->reply, joined->sum);
    } else if (spread == SPREAD_RANDOM && joined->sum == 0) {
        cake__reply_null(&call->reply);
    } else {
        if (spread != SPREAD_RANDOM)
            cake__reply_array(&call->reply, (size_t)joined->sum);
        cake__put_bytes(call->reply.out, joined->items.data, joined->items.len);
    }
}

/* An unknown outcome replaces an earlier error, which would tell the client that nothing has been written. */
void cake__gather_replies(cake__scatter_t *scatter, cake__resp_call_t *call, size_t pieces)
{
    if (pieces == 1) {
        pass_on(scatter, call);
        return;
    }
    joined_t joined = {.error.alloc = scatter->context->alloc,
                       .items = {.alloc = scatter->context->alloc, .max = CAKE__REPLY_MAX}};
    for (size_t i = 0; i < pieces; i++) {
        const cake__scatter_part_t *part = scatter->pieces[scatter->next].part;
        const cake_slice_t reply = cake__scatter_take(scatter);
        if (reply.len == 0 ? part->err == CAKE_EUNCERTAIN
                           : cake__slice_has_prefix(reply, cake__slice_str("-UNCERTAIN")))
            joined.error.len = 0;
        if (!cake__reply_is_error(reply))
            add_reply(call, &joined, reply);
        else if (joined.error.len == 0 && reply.len == 0)
            reply_failure(call, part, &(cake__reply_t){&joined.error, 2});
        else if (joined.error.len == 0)
            cake__put_bytes(&joined.error, reply.data, reply.len);
    }
    reply_joined(call, &joined);
    cake__buf_free(&joined.error);
    cake__buf_free(&joined.items);
}
