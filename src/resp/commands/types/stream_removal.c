/* stream_removal.c deletes the entries of a stream, and treats the references of its groups as the command asks. */
#include "resp/commands/types/stream.h"

typedef enum { UNREFERENCED, PENDING, UNDELIVERED } reference_t;

/* XDELEX and XACKDEL reply with one of these numbers for each ID. */
typedef enum { NOT_FOUND = -1, DELETED = 1, STILL_REFERENCED = 2 } outcome_t;

typedef struct {
    cake__stream_policy_t policy;
    size_t first; /* The IDs are these arguments. */
    size_t count;
} removal_t;

/* ---- Entries that consumer groups still need --------------------------------------------------------------------- */

bool cake__stream_policy_parse(cake_slice_t arg, cake__stream_policy_t *policy)
{
    static const char *const names[] = {"keepref", "delref", "acked", NULL};
    const int index = *policy == CAKE__STREAM_NO_POLICY ? cake__arg_index(arg, names) : -1;
    if (index >= 0)
        *policy = (cake__stream_policy_t)(CAKE__STREAM_KEEPREF + index);
    return index >= 0;
}

/* Returns the reference that keeps an entry under the policy ACKED. With DELREF, the references are removed. */
static reference_t apply_policy(const cake__stream_t *stream, cake__stream_id_t id, cake__stream_policy_t policy)
{
    reference_t found = UNREFERENCED;
    if (policy <= CAKE__STREAM_KEEPREF)
        return found;
    for (cake__stream_scan_t scan = cake__stream_scan_names(stream, CAKE__STREAM_GROUPS, 0);
         cake__stream_scan_next(&scan);) {
        const cake__stream_group_t group = cake__stream_group_decode(scan.suffix, scan.value);
        cake__stream_pending_t pending;
        if (policy == CAKE__STREAM_ACKED && cake__stream_id_less(group.delivered_id, id))
            return UNDELIVERED;
        if (!cake__stream_pending_find(stream, group.number, id, &pending))
            continue;
        if (policy == CAKE__STREAM_ACKED)
            found = PENDING;
        else
            cake__stream_pending_remove(stream, group.number, &pending);
    }
    return found;
}

/* The entries before the first one that stays need only one effect. */
size_t cake__stream_trim_with_policy(cake__stream_t *stream, cake__stream_scan_t scan, size_t most,
                                     cake__stream_policy_t policy)
{
    size_t count = 0, leading = 0;
    bool has_kept = false;
    while (count < most && cake__stream_scan_next(&scan)) {
        const cake__stream_id_t id = cake__stream_id_decode(scan.suffix);
        const reference_t reference = apply_policy(stream, id, policy);
        if (reference == UNDELIVERED)
            break;
        has_kept |= reference == PENDING;
        leading += !has_kept;
        count += !has_kept || (reference == UNREFERENCED && cake__stream_entry_remove(stream, id));
    }
    if (leading > 0)
        cake__stream_entries_trim(stream, leading);
    return count;
}

/* ---- Deleting by ID ---------------------------------------------------------------------------------------------- */

static bool delete_entry(cake__stream_t *stream, cake__stream_id_t id)
{
    if (!cake__stream_entry_remove(stream, id))
        return false;
    if (cake__stream_id_less(stream->max_deleted_id, id))
        stream->max_deleted_id = id;
    return true;
}

static void end_deleting(cake__stream_t *stream, uint64_t earlier_length)
{
    if (stream->length == earlier_length)
        return;
    cake__stream_save(stream);
    cake__stream_notify(stream, "xdel");
}

void cake__run_xdel(cake__resp_call_t *call)
{
    cake__stream_t stream;
    if (!cake__stream_open(call, call->argv[1], &stream) || (stream.exists && !cake__args_are_stream_ids(call, 2)))
        return;
    const uint64_t length = stream.length;
    for (size_t i = 2; i < call->argc; i++) {
        cake__stream_id_t id;
        if (cake__stream_id_parse(call->argv[i], 0, &id))
            (void)delete_entry(&stream, id);
    }
    end_deleting(&stream, length);
    cake__reply_integer(&call->reply, (int64_t)(length - stream.length));
}

/* Parses "[KEEPREF|DELREF|ACKED] IDS count id..." in any order, from argument `at` on. */
static bool parse_removal(cake__resp_call_t *call, size_t at, removal_t *out)
{
    *out = (removal_t){CAKE__STREAM_NO_POLICY};
    for (int64_t count; at < call->argc; at++) {
        if (cake__stream_policy_parse(call->argv[at], &out->policy))
            continue;
        if (at + 1 == call->argc || !cake__arg_is(call->argv[at], "ids"))
            return cake__syntax_error(call);
        if (!cake__resp_integer(call->argv[++at], &count) || count <= 0)
            return cake__reject(call, "ERR Number of IDs must be a positive integer");
        if ((uint64_t)count >= call->argc - at)
            return cake__reject(call, "ERR The `numids` parameter must match the number of arguments");
        out->first = at + 1;
        out->count = (size_t)count;
        at += out->count;
    }
    return out->count > 0 || cake__syntax_error(call);
}

/* `group` is NULL for XDELEX. XACKDEL counts an acknowledged entry as deleted even if it was already gone. */
static outcome_t remove_id(cake__stream_t *stream, const cake__stream_group_t *group, cake__stream_id_t id,
                           cake__stream_policy_t policy)
{
    cake__stream_pending_t pending;
    if (group != NULL && !cake__stream_pending_find(stream, group->number, id, &pending))
        return NOT_FOUND;
    if (group != NULL)
        cake__stream_pending_remove(stream, group->number, &pending);
    if (apply_policy(stream, id, policy) != UNREFERENCED)
        return STILL_REFERENCED;
    return delete_entry(stream, id) || group != NULL ? DELETED : NOT_FOUND;
}

void cake__run_xdelex(cake__resp_call_t *call)
{
    const bool acknowledges = call->command->variant == CAKE__STREAM_ACKNOWLEDGES;
    cake__stream_t stream;
    cake__stream_group_t group;
    cake__stream_id_t id;
    removal_t removal;
    if (!cake__stream_open(call, call->argv[1], &stream) || !parse_removal(call, 2 + acknowledges, &removal))
        return;
    const bool exists = acknowledges ? cake__stream_group_find(&stream, call->argv[2], &group) : stream.exists;
    for (size_t i = 0; exists && i < removal.count; i++) {
        if (!cake__arg_stream_id(call, call->argv[removal.first + i], &id))
            return;
    }
    const uint64_t length = stream.length;
    cake__reply_array(&call->reply, removal.count);
    for (size_t i = 0; i < removal.count; i++) {
        const bool is_id = exists && cake__stream_id_parse(call->argv[removal.first + i], 0, &id);
        cake__reply_integer(&call->reply,
                            is_id ? remove_id(&stream, acknowledges ? &group : NULL, id, removal.policy) : NOT_FOUND);
    }
    end_deleting(&stream, length);
}
