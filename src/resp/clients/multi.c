/* Several commands at once. EXEC runs them within one step. Those that belong on the loop leave gaps in its answer, and
 * run once the others are written. */
#include "resp/clients/session.h"
#include "resp/server.h"

#define QUEUED_MAX (48u << 20)               /* bytes */
#define WORDS_MAX  (4 * CAKE__ARGUMENTS_MAX) /* of all its commands, which run in one piece */

/* The words of a command that was queued; *at moves behind it. False: no memory. */
static bool read_queued(cake__resp_client_t *client, cake__resp_request_t *request, size_t *at)
{
    static const cake__resp_limits_t limits = {CAKE__RESP_ARGS_MAX, UINT32_MAX, UINT32_MAX, false};
    size_t used = 0;
    int err =
        cake__resp_read(request, &limits, cake__slice(client->queued.data + *at, client->queued.len - *at), &used);
    *at += used;
    return err == 0;
}

static void run_multi(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR MULTI calls can not be nested");
        client->multi.is_refused = true;
        return;
    }
    client->is_in_multi = true;
    client->multi = (cake__multi_t){.from = client->queued.len, .selected = client->db, .db = CAKE__NO_DB};
    cake__reply_ok(&call->reply);
}

/* The commands stay until cake__multi_finish, as the step may be taken back. */
void cake__multi_end(cake__resp_client_t *client)
{
    client->is_in_multi = client->multi.writes = client->multi.drops = false;
    client->unwatches = true;
}

static void run_discard(cake__resp_call_t *call)
{
    if (!cake__client_of(call)->is_in_multi) {
        cake__reply_error(&call->reply, "ERR DISCARD without MULTI");
        return;
    }
    cake__multi_end(cake__client_of(call));
    cake__reply_ok(&call->reply);
}

#define WITH_OTHERS                                                                                                    \
    "CROSSSLOT " CAKE__ONE_KEY                                                                                         \
    ": a transaction that uses or watches a strong key cannot include other keys, SELECT or connection commands"

static cake_slice_t strong_key(const cake__resp_client_t *client)
{
    const cake__multi_t *multi = &client->multi;
    return cake__slice(multi->key_len == 0 ? NULL : client->queued.data + multi->from + multi->key_at, multi->key_len);
}

/* Of a command that is about to be queued. False: answered. */
static bool fits_strong_key(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__multi_t *multi = &client->multi;
    bool has_key = multi->key_len > 0 && client->queued.err == 0;
    multi->has_others |= cake__is_on_register(call)
                             ? has_key && !cake__slice_equal(strong_key(client), cake__first_key(call))
                             : !cake__has_flag(call, CMD_NO_DATA) || call->command->role == ROLE_SELECT;
    return !multi->has_others || !(has_key || cake__is_on_register(call)) || cake__reject(call, WITH_OTHERS);
}

static const char *refusal_of(const cake__resp_call_t *call)
{
    const cake__multi_t *multi = &cake__client_of(call)->multi;
    size_t bytes = cake__client_of(call)->queued.len - multi->from;
    for (size_t i = 0; i < call->argc; i++)
        bytes += call->argv[i].len;
    if (bytes > QUEUED_MAX)
        return "the transaction is too large: the limit is 48 MiB of commands";
    if (call->db.has_dataset && cake__has_flag(call, CMD_NO_MULTI))
        return "Command not allowed inside a transaction";
    if (call->db.has_dataset)
        return multi->db == CAKE__NO_DB || cake__client_of(call)->server->dbs[multi->db].is_consistent ||
                       !cake__needs_data(call->command)
                   ? NULL
                   : "a transaction cannot combine a consistent database with another mode";
    if (multi->words + call->argc > WORDS_MAX)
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
    cake__resp_client_t *client = cake__client_of(call);
    cake__multi_t *multi = &client->multi;
    const cake__command_t *command = call->command;
    const cake__reply_t to = {.out = &client->queued, .version = 2};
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
    multi->words += call->argc;
    cake__reply_array(&to, call->argc);
    size_t key = cake__is_on_register(call) ? cake__next_key(call, 0) : call->argc;
    for (size_t i = 0; i < call->argc; i++) {
        cake__reply_bulk(&to, call->argv[i]);
        if (i == key) {
            multi->key_len = call->argv[i].len;
            multi->key_at = client->queued.len - strlen("\r\n") - multi->key_len - multi->from;
        }
    }
    cake__reply_status(&call->reply, "QUEUED");
}

bool cake__multi_all(cake__resp_client_t *client, bool (*fits)(const cake__resp_call_t *call))
{
    cake__resp_request_t request = {.alloc = client->server->alloc};
    bool all_fit = client->is_in_multi && client->queued.err == 0;
    for (size_t i = 0, at = client->multi.from; all_fit && i < client->multi.count; i++) {
        all_fit = read_queued(client, &request, &at) && request.argc > 0;
        if (all_fit) {
            const cake__resp_call_t call = cake__call_of(client, request.argv, request.argc);
            all_fit = fits(&call);
        }
    }
    cake__resp_free(&request);
    return all_fit;
}

void cake__multi_list_settings(cake__resp_client_t *client, cake__buf_t *settings)
{
    cake__resp_request_t request = {.alloc = client->server->alloc};
    for (size_t i = 0, at = client->multi.from; client->multi.has_config && i < client->multi.count; i++) {
        if (!read_queued(client, &request, &at) || request.argc == 0) {
            settings->err = CAKE_ENOMEM;
            break;
        }
        const cake__resp_call_t call = cake__call_of(client, request.argv, request.argc);
        if (call.command->role == ROLE_CONFIG)
            cake__config_list_shared(&call, settings);
    }
    client->multi.has_sent_settings = true;
    cake__resp_free(&request);
}

bool cake__multi_is_strong(const cake__resp_client_t *client)
{
    const cake__list_t *watched = &client->interests.lists[CAKE__WATCHED];
    bool is_strong = client->multi.key_len > 0;
    for (cake__list_t *link = watched->next; link != watched; link = link->next)
        is_strong |= cake__interest_of_client(link)->is_strong;
    return is_strong && client->is_in_multi && !client->multi.is_refused && client->queued.err == 0;
}

bool cake__multi_key(cake__resp_call_t *exec, cake_slice_t *key)
{
    cake__resp_client_t *client = cake__client_of(exec);
    bool is_alone = !client->multi.has_others;
    *key = strong_key(client);
    CAKE_LIST_FOR_EACH(link, &client->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_client(link);
        *key = key->len > 0 ? *key : watched->topic->name;
        is_alone &= watched->db == client->db && cake__slice_equal(watched->topic->name, *key);
    }
    return is_alone || cake__reject(exec, WITH_OTHERS);
}

static bool has_watched_changed(cake__resp_call_t *call)
{
    const cake__copy_t *copy = call->txn->copy;
    bool has_changed = copy == NULL && cake__client_of(call)->has_changed;
    CAKE_LIST_FOR_EACH(link, &cake__client_of(call)->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_client(link);
        has_changed |= copy != NULL ? watched->version != copy->version || watched->expires_ms != copy->found.expires_ms
                                    : watched->expires_ms != 0 && watched->expires_ms <= call->txn->now_ms;
    }
    return has_changed;
}

static void add_watched_to_read_set(const cake__resp_call_t *call)
{
    CAKE_LIST_FOR_EACH(link, &cake__client_of(call)->interests.lists[CAKE__WATCHED])
    {
        const cake__interest_t *watched = cake__interest_of_client(link);
        cake__read_set_add_key(call, (unsigned)watched->db, watched->topic->name);
    }
}

static void run_queued(cake__resp_call_t *exec)
{
    cake__resp_client_t *client = cake__client_of(exec);
    cake__resp_request_t request = {.alloc = exec->txn->alloc};
    for (size_t i = 0, at = client->multi.from; i < client->multi.count; i++) {
        size_t from = at;
        if (!read_queued(client, &request, &at) || request.argc == 0) {
            cake__txn_fail(exec->txn, CAKE_ENOMEM);
            break;
        }
        cake__resp_call_t call = cake__call_of(client, request.argv, request.argc);
        const cake__command_t *command = call.command;
        if (command == NULL) {
            cake__txn_refuse(exec->txn, "the leader does not know a command of the transaction; nothing was written");
            break;
        }

        size_t answer = client->out.len;
        if ((command->flags & CMD_ON_LOOP) != 0) {
            cake__put_u64(&client->gaps, answer);
            cake__put_u64(&client->gaps, from);
        } else if (!exec->db.has_dataset && cake__needs_data(command) &&
                   cake__db_of(command, client->db) != client->multi.db) {
            cake__reply_error(&call.reply, "NOPERM the preceding SELECT was denied");
        } else if (cake__command_admit(&call)) {
            command->run(&call);
            cake__txn_release(exec->txn);
            cake__nested_record(&call, false, answer);
        }
        if (exec->db.has_dataset && command->role == ROLE_SELECT && client->out.err == 0 &&
            client->out.data[answer] == '-') {
            cake__txn_refuse(exec->txn, "a SELECT of the transaction has failed; nothing was written");
        }
        cake__count_error(client->server, &client->out, answer);
        if (!cake__reply_fits(exec, 0)) /* One error replaces all replies of a failed transaction. */
            client->out.len = answer;
    }
    cake__txn_fail(exec->txn, client->gaps.err);
    client->gaps.err = 0;
    cake__resp_free(&request);
}

void cake__multi_exec(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (!client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR EXEC without MULTI");
        return;
    }
    if (client->multi.is_refused || client->queued.err != 0) {
        cake__reply_error(&call->reply, "EXECABORT Transaction discarded because of previous errors.");
    } else if (has_watched_changed(call)) {
        cake__reply_null_array(&call->reply);
    } else {
        cake__reply_array(&call->reply, client->multi.count);
        add_watched_to_read_set(call);
        run_queued(call);
    }
    cake__multi_end(client);
}

/* Each gap: its place in the answers, and that of its command in the queue. */
static void fill_gaps(cake__resp_client_t *client)
{
    cake__resp_request_t request = {.alloc = client->server->alloc};
    cake__reader_t gaps = cake__reader(client->gaps.data, client->gaps.len);
    cake__buf_t answers = client->out;
    size_t copied = 0;
    bool is_answered = cake__load_le(client->gaps.data, 8) <= answers.len; /* else CLIENT REPLY has taken it */
    client->out = (cake__buf_t){.alloc = answers.alloc, .max = answers.max, .err = answers.err};
    client->is_in_multi = true; /* so that none of them waits */
    while (cake__reader_left(&gaps) > 0 && client->out.err == 0) {
        size_t place = (size_t)cake__get_u64(&gaps), at = (size_t)cake__get_u64(&gaps);
        place = is_answered ? place : answers.len;
        cake__put_bytes(&client->out, answers.data + copied, place - copied);
        copied = place;
        if (!read_queued(client, &request, &at)) {
            client->out.err = CAKE_ENOMEM;
            break;
        }
        cake__resp_call_t call = cake__call_of(client, request.argv, request.argc);
        if (cake__command_admit(&call))
            call.command->run(&call);
    }
    cake__put_bytes(&client->out, answers.data + copied, answers.len - copied);
    client->out.len = is_answered ? client->out.len : cake__min_u64(client->out.len, answers.len);
    cake__level_owe_more(client, answers.len);
    client->is_in_multi = client->has_opted = false;
    cake__buf_free(&answers);
    cake__buf_free(&client->gaps);
    cake__resp_free(&request);
}

void cake__multi_finish(cake__resp_client_t *client)
{
    cake__buf_t *queued = &client->queued;
    if (client->gaps.len > 0) {
        const locale_t locale = uselocale(client->server->c_locale);
        fill_gaps(client);
        (void)uselocale(locale);
    }
    if (client->unwatches)
        cake__unwatch(client);
    if (!client->is_in_multi) {
        cake__buf_free(queued);
    } else if (client->multi.from > 0) {
        queued->len -= client->multi.from;
        memmove(queued->data, queued->data + client->multi.from, queued->len);
        client->multi.from = 0;
    }
}

/* ---- WATCH --------------------------------------------------------------------------------------------------------*/

static void run_watch(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (client->is_in_multi) {
        cake__reply_error(&call->reply, "ERR WATCH inside MULTI is not allowed");
        client->multi.is_refused = true;
        return;
    }
    if (client->interests.counts[CAKE__WATCHED] + call->argc - 1 > CAKE__INTERESTS_MAX) {
        cake__reply_error(&call->reply, "ERR too many watched keys: the limit is %u per connection",
                          CAKE__INTERESTS_MAX);
        return;
    }
    for (size_t i = 1; i < call->argc && call->txn->err == 0; i++) {
        if (cake__interest_find(client, CAKE__WATCHED, call->argv[i], client->db) != NULL)
            continue;
        uint64_t expires_ms = 0;
        bool is_there = cake__key_expires(call->txn, call->argv[i], &expires_ms);
        cake__interest_t *watched =
            call->txn->err != 0 ? NULL : cake__interest_add(client, CAKE__WATCHED, call->argv[i], client->db);
        if (watched == NULL) {
            cake__txn_fail(call->txn, CAKE_ENOMEM);
            break;
        }
        watched->was_there = is_there;
        watched->first_change = client->server->news.noted_before_reading;
        watched->is_strong = call->txn->copy != NULL;
        watched->version = watched->is_strong ? call->txn->copy->version : 0;
        watched->expires_ms = is_there ? expires_ms : 0;
    }
    cake__reply_ok(&call->reply);
}

void cake__unwatch(cake__resp_client_t *client)
{
    cake__interests_end(client, CAKE__WATCHED);
    client->has_changed = client->unwatches = false;
}

static void run_unwatch(cake__resp_call_t *call)
{
    cake__client_of(call)->unwatches = true;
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
     "key...", "Makes the next EXEC fail if one of the keys changes."},
    {NULL},
};
/* clang-format on */
