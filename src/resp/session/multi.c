/* EXEC runs the queued commands within one step. A command with CMD_ON_LOOP leaves a *gap* in the reply, and runs once
 * the other commands are written. */
#include "resp/session/commands.h"
#include "resp/session/context.h"
#include "resp/session/multi.h"

#define QUEUED_MAX    (48u << 20)               /* The queued commands have at most this many bytes. */
#define ARGUMENTS_MAX (4 * CAKE__ARGUMENTS_MAX) /* The commands of a transaction run in one piece. */

bool cake__multi_read(cake__session_t *session, cake__resp_request_t *request, size_t *at)
{
    size_t used = 0;
    int err = cake__resp_read(request, &cake__resp_widest_limits,
                              cake__slice(session->queued.data + *at, session->queued.len - *at), &used);
    *at += used;
    return err == 0;
}

static void run_multi(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (session->state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR MULTI calls can not be nested");
        session->state.multi.is_refused = true;
        return;
    }
    session->state.is_in_multi = true;
    session->state.multi =
        (cake__multi_t){.from = session->queued.len, .selected = session->state.db, .db = CAKE__NO_DB};
    cake__reply_ok(&call->reply);
}

/* The commands stay queued until cake__multi_finish, because the step may be rolled back. */
void cake__multi_end(cake__session_t *session)
{
    session->state.is_in_multi = session->state.multi.writes = session->state.multi.drops = false;
    session->unwatches = true;
}

static void run_discard(cake__resp_call_t *call)
{
    if (!cake__session_of(call)->state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR DISCARD without MULTI");
        return;
    }
    cake__multi_end(cake__session_of(call));
    cake__reply_ok(&call->reply);
}

#define WITH_OTHERS                                                                                                    \
    "CROSSSLOT " CAKE__ONE_KEY                                                                                         \
    ": a transaction that uses or watches a strong key cannot include other keys, SELECT or connection commands"

static cake_slice_t strong_key(const cake__session_t *session)
{
    const cake__multi_t *multi = &session->state.multi;
    return cake__slice(multi->key_len == 0 ? NULL : session->queued.data + multi->from + multi->key_at, multi->key_len);
}

/* Checks a command that is about to be queued. Returns false after an error reply. */
static bool fits_strong_key(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__multi_t *multi = &session->state.multi;
    bool has_key = multi->key_len > 0 && session->queued.err == 0;
    multi->has_others |= cake__is_on_register(call)
                             ? has_key && !cake__slice_equal(strong_key(session), cake__first_key(call))
                             : !cake__has_flag(call, CMD_NO_DATA) || call->command->role == ROLE_SELECT;
    return !multi->has_others || !(has_key || cake__is_on_register(call)) || cake__reject(call, WITH_OTHERS);
}

static const char *refusal_of(const cake__resp_call_t *call)
{
    const cake__multi_t *multi = &cake__session_of(call)->state.multi;
    size_t bytes = cake__session_of(call)->queued.len - multi->from;
    for (size_t i = 0; i < call->argc; i++)
        bytes += call->argv[i].len;
    if (bytes > QUEUED_MAX)
        return "the transaction is too large: the limit is 48 MiB of commands";
    if (call->db.has_dataset && cake__has_flag(call, CMD_NO_MULTI))
        return "Command not allowed inside a transaction";
    if (call->db.has_dataset)
        return multi->db == CAKE__NO_DB || cake__session_of(call)->context->dbs[multi->db].capabilities.has_dataset ||
                       !cake__needs_data(call->command)
                   ? NULL
                   : "a transaction cannot combine a consistent database with another mode";
    if (multi->arguments + call->argc > ARGUMENTS_MAX)
        return "the transaction is too large: the limit is 262144 arguments, including command names";
    if (cake__needs_data(call->command) && multi->db != CAKE__NO_DB &&
        (multi->drops || cake__has_flag(call, CMD_FLUSH)))
        return "FLUSHDB and FLUSHALL cannot share a transaction with other commands on keys: send them before MULTI";
    if (cake__needs_data(call->command) && multi->db != CAKE__NO_DB &&
        multi->db != cake__db_of(call->command, multi->selected))
        return "all keys of a transaction must be in the same database";
    return NULL;
}

void cake__multi_queue(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__multi_t *multi = &session->state.multi;
    const cake__command_t *command = call->command;
    const cake__reply_t to = {.out = &session->queued, .version = 2};
    const char *refusal = refusal_of(call);
    if (refusal != NULL)
        cake__reply_error(&call->reply, "ERR %s", refusal);
    if (refusal != NULL || !cake__subcommand_check(call) || !fits_strong_key(call) ||
        (command->role == ROLE_SELECT && !cake__arg_db(call, call->argv[1], &multi->selected))) {
        multi->is_refused = true;
        return;
    }
    if (cake__needs_data(command))
        multi->db = call->db.has_dataset ? multi->selected : cake__db_of(command, multi->selected);
    multi->writes |= cake__may_write(command);
    multi->drops |= (command->flags & CMD_FLUSH) != 0;
    multi->changes_tracking |= cake__command_resolve(command, call->argv, call->argc)->role == ROLE_TRACKING;
    multi->has_config |= call->command->role == ROLE_CONFIG;
    multi->count++;
    multi->arguments += call->argc;
    cake__reply_array(&to, call->argc);
    size_t key = cake__is_on_register(call) ? cake__next_key(call, 0) : call->argc;
    for (size_t i = 0; i < call->argc; i++) {
        cake__reply_bulk(&to, call->argv[i]);
        if (i == key) {
            multi->key_len = call->argv[i].len;
            multi->key_at = session->queued.len - strlen("\r\n") - multi->key_len - multi->from;
        }
    }
    cake__reply_status(&call->reply, "QUEUED");
}

bool cake__multi_all(cake__session_t *session, bool (*fits)(const cake__resp_call_t *call))
{
    cake__resp_request_t request = {.alloc = session->context->alloc};
    bool all_fit = session->state.is_in_multi && session->queued.err == 0;
    for (size_t i = 0, at = session->state.multi.from; all_fit && i < session->state.multi.count; i++) {
        all_fit = cake__multi_read(session, &request, &at) && request.argc > 0;
        if (all_fit) {
            const cake__resp_call_t call = cake__call_of(session, request.argv, request.argc);
            all_fit = fits(&call);
        }
    }
    cake__resp_free(&request);
    return all_fit;
}

bool cake__multi_is_strong(const cake__session_t *session)
{
    const cake__list_t *watched = &session->interests.lists[CAKE__WATCHED];
    bool is_strong = session->state.multi.key_len > 0;
    for (cake__list_t *link = watched->next; link != watched; link = link->next)
        is_strong |= cake__interest_of_session(link)->is_strong;
    return is_strong && session->state.is_in_multi && !session->state.multi.is_refused && session->queued.err == 0;
}

bool cake__multi_key(cake__resp_call_t *exec, cake_slice_t *key)
{
    cake__session_t *session = cake__session_of(exec);
    bool is_alone = !session->state.multi.has_others;
    *key = strong_key(session);
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        *key = key->len > 0 ? *key : watched->topic->name;
        is_alone &= watched->db == session->state.db && cake__slice_equal(watched->topic->name, *key);
    }
    return is_alone || cake__reject(exec, WITH_OTHERS);
}

static bool has_watched_changed(cake__resp_call_t *call)
{
    const cake__copy_t *copy = call->txn->copy;
    bool has_changed = copy == NULL && cake__session_of(call)->is_watch_broken;
    CAKE_LIST_FOR_EACH(link, &cake__session_of(call)->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        has_changed |= copy != NULL ? watched->version != copy->version || watched->expires_ms != copy->found.expires_ms
                                    : watched->expires_ms != 0 && watched->expires_ms <= call->txn->now_ms;
    }
    return has_changed;
}

static void guard_watched_keys(const cake__resp_call_t *call)
{
    CAKE_LIST_FOR_EACH(link, &cake__session_of(call)->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_session(link);
        const cake__mode_t *mode = cake__session_of(call)->context->dbs[watched->db].mode;
        if (mode->guard_key != NULL)
            mode->guard_key(call, (unsigned)watched->db, watched->topic->name);
    }
}

static void run_queued(cake__resp_call_t *exec)
{
    cake__session_t *session = cake__session_of(exec);
    cake__resp_request_t request = {.alloc = exec->txn->alloc};
    for (size_t i = 0, at = session->state.multi.from; i < session->state.multi.count; i++) {
        size_t from = at;
        if (!cake__multi_read(session, &request, &at) || request.argc == 0) {
            cake__txn_fail(exec->txn, CAKE_ENOMEM);
            break;
        }
        cake__resp_call_t call = cake__call_of(session, request.argv, request.argc);
        const cake__command_t *command = call.command;
        if (command == NULL) {
            cake__txn_refuse(exec->txn, "the leader does not know a command of the transaction; nothing was written");
            break;
        }

        size_t reply_start = session->out.len;
        if ((command->flags & CMD_ON_LOOP) != 0) {
            cake__put_u64(&session->gaps, reply_start);
            cake__put_u64(&session->gaps, from);
        } else if (!exec->db.has_dataset && cake__needs_data(command) &&
                   cake__db_of(command, session->state.db) != session->state.multi.db) {
            cake__reply_error(&call.reply, "NOPERM the preceding SELECT was denied");
        } else if (cake__command_admit(&call)) {
            cake__call_run(&call);
            cake__txn_release(exec->txn);
            cake__command_record(&call, false, reply_start);
        }
        if (exec->db.has_dataset && command->role == ROLE_SELECT && session->out.err == 0 &&
            session->out.data[reply_start] == '-') {
            cake__txn_refuse(exec->txn, "a SELECT of the transaction has failed; nothing was written");
        }
        cake__count_error(session->context, &session->out, reply_start);
        if (!cake__reply_fits(exec, 0)) /* One error replaces all replies of a failed transaction. */
            session->out.len = reply_start;
    }
    cake__txn_fail(exec->txn, session->gaps.err);
    session->gaps.err = 0;
    cake__resp_free(&request);
}

void cake__multi_exec(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (!session->state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR EXEC without MULTI");
        return;
    }
    if (session->state.multi.is_refused || session->queued.err != 0) {
        cake__reply_error(&call->reply, "EXECABORT Transaction discarded because of previous errors.");
    } else if (has_watched_changed(call)) {
        cake__reply_null_array(&call->reply);
    } else {
        cake__reply_array(&call->reply, session->state.multi.count);
        guard_watched_keys(call);
        run_queued(call);
    }
    cake__multi_end(session);
}

/* A gap consists of its offset in the replies, and the offset of its command in the queue. */
#define GAP_BYTES 16u
#define NO_REPLY  UINT64_MAX

void cake__multi_move_gaps(cake__session_t *session, size_t from, size_t to)
{
    for (size_t at = 0; at < session->gaps.len; at += GAP_BYTES) {
        const uint64_t offset = cake__load_le(session->gaps.data + at, 8);
        cake__store_le(session->gaps.data + at, offset < from || offset == NO_REPLY ? NO_REPLY : offset - from + to, 8);
    }
}

bool cake__multi_accepts_gaps(cake__session_t *session, cake_slice_t gaps, size_t reply_len)
{
    cake__resp_request_t request = {.alloc = session->context->alloc};
    cake__reader_t reader = cake__reader(gaps.data, gaps.len);
    const size_t from = session->state.multi.from;
    bool is_valid = true;
    for (size_t at = from, least_offset = 0; is_valid && cake__reader_left(&reader) >= GAP_BYTES;) {
        const uint64_t offset = cake__get_u64(&reader), wanted = cake__get_u64(&reader);
        while (is_valid && at - from < wanted)
            is_valid = at < session->queued.len && cake__multi_read(session, &request, &at);
        is_valid = is_valid && offset >= least_offset && offset <= reply_len && at - from == wanted &&
                   at < session->queued.len && cake__multi_read(session, &request, &at);
        const cake__command_t *command = is_valid ? cake__call_of(session, request.argv, request.argc).command : NULL;
        is_valid = command != NULL && !cake__needs_data(command);
        least_offset = offset;
    }
    cake__resp_free(&request);
    return is_valid;
}

/* Returns false if the command waits for other nodes, and has no reply yet. */
static bool fill_gap(cake__session_t *session, cake__resp_request_t *request, size_t at)
{
    if (!cake__multi_read(session, request, &at)) {
        session->out.err = CAKE_ENOMEM;
        return true;
    }
    cake__resp_call_t call = cake__call_of(session, request->argv, request->argc);
    if (session->is_gap_started || cake__command_admit(&call))
        call.command->run(&call);
    session->is_gap_started = session->awaits_nodes;
    return !session->awaits_nodes;
}

static void fill_gaps(cake__session_t *session)
{
    cake__resp_request_t request = {.alloc = session->context->alloc};
    cake__buf_t *gaps = &session->gaps, replies = session->out;
    const bool has_reply = cake__load_le(gaps->data, 8) <= replies.len; /* CLIENT REPLY may have dropped the reply. */
    size_t copied = 0, filled = 0;
    session->out = (cake__buf_t){.alloc = replies.alloc, .max = replies.max, .err = replies.err};
    session->state.is_in_multi = true; /* No command may block. */
    for (; filled < gaps->len && session->out.err == 0; filled += GAP_BYTES) {
        const size_t offset = has_reply ? (size_t)cake__load_le(gaps->data + filled, 8) : replies.len;
        cake__put_bytes(&session->out, replies.data + copied, offset - copied);
        copied = offset;
        if (!fill_gap(session, &request, (size_t)cake__load_le(gaps->data + filled + 8, 8)))
            break;
    }
    if (session->awaits_nodes) {
        gaps->len -= filled;
        memmove(gaps->data, gaps->data + filled, gaps->len);
        cake__multi_move_gaps(session, has_reply ? copied : SIZE_MAX, session->out.len);
    } else {
        cake__buf_free(gaps);
    }
    cake__put_bytes(&session->out, replies.data + copied, replies.len - copied);
    session->out.len = has_reply ? session->out.len : cake__min_u64(session->out.len, replies.len);
    session->state.is_in_multi = session->state.has_caching_flag = false;
    cake__buf_free(&replies);
    cake__resp_free(&request);
}

void cake__multi_finish(cake__session_t *session)
{
    cake__buf_t *queued = &session->queued;
    if (session->is_gap_started && session->context->phase.is_writing) {
        cake__session_defer(session);
    } else if (session->gaps.len > 0 && !session->awaits_nodes) {
        const locale_t locale = uselocale(session->context->c_locale);
        fill_gaps(session);
        (void)uselocale(locale);
    }
    if (session->unwatches)
        cake__unwatch(session);
    if (session->gaps.len > 0)
        return;
    if (!session->state.is_in_multi) {
        cake__buf_free(queued);
    } else if (session->state.multi.from > 0) {
        queued->len -= session->state.multi.from;
        memmove(queued->data, queued->data + session->state.multi.from, queued->len);
        session->state.multi.from = 0;
    }
}

/* ---- WATCH --------------------------------------------------------------------------------------------------------*/

static void run_watch(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (session->state.is_in_multi) {
        cake__reply_error(&call->reply, "ERR WATCH inside MULTI is not allowed");
        session->state.multi.is_refused = true;
        return;
    }
    if (session->interests.counts[CAKE__WATCHED] + call->argc - 1 > CAKE__INTERESTS_MAX) {
        cake__reply_error(&call->reply, "ERR too many watched keys: the limit is %u per connection",
                          CAKE__INTERESTS_MAX);
        return;
    }
    for (size_t i = 1; i < call->argc && call->txn->err == 0; i++) {
        if (cake__interest_find(session, CAKE__WATCHED, call->argv[i], session->state.db) != NULL)
            continue;
        uint64_t expires_ms = 0;
        bool exists = cake__key_expires(call->txn, call->argv[i], &expires_ms);
        cake__interest_t *watched =
            call->txn->err != 0 ? NULL : cake__interest_add(session, CAKE__WATCHED, call->argv[i], session->state.db);
        if (watched == NULL) {
            cake__txn_fail(call->txn, CAKE_ENOMEM);
            break;
        }
        watched->existed = exists;
        watched->first_change = session->context->changes.noted_before_reading;
        watched->is_strong = call->txn->copy != NULL;
        watched->version = watched->is_strong ? call->txn->copy->version : 0;
        watched->expires_ms = exists ? expires_ms : 0;
    }
    cake__reply_ok(&call->reply);
}

void cake__unwatch(cake__session_t *session)
{
    cake__interests_end(session, CAKE__WATCHED);
    session->is_watch_broken = session->unwatches = false;
}

static void run_unwatch(cake__resp_call_t *call)
{
    cake__session_of(call)->unwatches = true;
    cake__reply_ok(&call->reply);
}

/* clang-format off */
const cake__command_t cake__multi_commands[] = {
    {"discard", run_discard, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_NO_SCRIPT | CMD_NO_QUEUE | CMD_ALLOW_BUSY,
     GROUP_TRANSACTIONS, NO_KEYS, "", "Abandons the queued commands."},
    {"exec", cake__multi_exec, 1, CMD_INDIRECT | CMD_NO_SCRIPT | CMD_NO_QUEUE, GROUP_TRANSACTIONS, NO_KEYS,
     "", "Runs the queued commands atomically.", .role = ROLE_EXEC},
    {"multi", run_multi, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_NO_SCRIPT | CMD_NO_QUEUE | CMD_ALLOW_BUSY,
     GROUP_TRANSACTIONS, NO_KEYS, "", "Starts to queue commands for EXEC."},
    {"unwatch", run_unwatch, 1, CMD_NO_DATA | CMD_PRIVATE | CMD_FAST | CMD_NO_SCRIPT | CMD_ALLOW_BUSY,
     GROUP_TRANSACTIONS, NO_KEYS, "", "Cancels WATCH for all keys."},
    {"watch", run_watch, -2,
     CMD_WATCH | CMD_FAST | CMD_NO_SCRIPT | CMD_NO_QUEUE | CMD_ALLOW_BUSY | CMD_ATOMIC | CMD_STRONG,
     GROUP_TRANSACTIONS, {KEY_RANGE(1, -1, 1, KEY_RO)},
     "key...", "Makes the next EXEC fail if one of the keys changes.", .spread = SPREAD_OK},
    {NULL},
};
/* clang-format on */
