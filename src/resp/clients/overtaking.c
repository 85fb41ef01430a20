/* Decides which commands may run while the write of a step waits for the disk.
 *
 * The write can become visible at any moment, or fail, and the rank indexes already contain its edits. A read therefore
 * overtakes the write only if they have no key in common. A command that affects other clients has to wait, because the
 * clients of the write may still be rolled back.
 *
 * Nothing says in advance whether a script writes. It therefore starts as a read, and is abandoned at its first command
 * that may not overtake. */
#include "resp/clients/session.h"
#include "resp/server.h"

bool cake__overtaking_is_possible(const cake__resp_server_t *server)
{
    return !server->store->is_inline && server->store->reads_anywhere;
}

static bool is_private(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    static const char *const handshake[] = {"setinfo", "setname", "id", NULL};
    return (listed->flags & CAKE__COMMAND_PRIVATE) != 0 || listed->command->run == cake__run_info ||
           (cake__is_named(call, "client") && cake__arg_index(call->argv[1], handshake) >= 0);
}

static bool may_read_written_key(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    cake__resp_server_t *server = call->client->server;
    cake__map_t *written = &server->step.written_keys;
    if (cake__may_use_any_key(listed))
        return true;
    if (written->count == 0 && cake__txn_list_keys(&server->txn, written) != 0) {
        cake__map_clear(written);
        return true;
    }
    for (size_t at = 0; (at = cake__command_next_key(listed->command, call->argv, call->argc, at)) != 0;) {
        if (cake__map_get_u64(written, cake__hash_bytes(call->argv[at].data, call->argv[at].len)) != NULL)
            return true;
    }
    return false;
}

static bool has_unrelated_keys(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    const cake__resp_server_t *server = call->client->server;
    const cake__step_t *step = &server->step;
    if (step->drops == CAKE__DROPS_ALL)
        return false;
    return step->db != &server->dbs[call->client->db] ||
           (step->drops == CAKE__DROPS_NONE && !may_read_written_key(call, listed));
}

static bool is_unrelated_read(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    return (cake__only_reads(listed) || (listed->flags & CAKE__COMMAND_WATCHES) != 0) &&
           has_unrelated_keys(call, listed);
}

/* SCRIPT and FUNCTION have no keys, and do not count. */
static bool is_script(const cake__listed_t *listed)
{
    return cake__runs_scripts(listed) && listed->command->first != 0;
}

static bool may_try_script(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    const cake__resp_client_t *client = call->client;
    return is_script(listed) && !client->was_deferred && !cake__needs_script_thread(client) &&
           !cake__errand_has_change(client) && client->server->step.db != &client->server->dbs[CAKE__FUNCTIONS_DB] &&
           has_unrelated_keys(call, listed);
}

static bool is_plain_exec(const cake__resp_client_t *client, const cake__listed_t *listed)
{
    return listed->command->run == cake__multi_exec && !client->multi.writes &&
           client->interests.counts[CAKE__WATCHED] == 0;
}

bool cake__may_overtake(const cake__resp_call_t *call, const cake__listed_t *listed)
{
    return is_unrelated_read(call, listed) || is_private(call, listed) || may_try_script(call, listed) ||
           (is_plain_exec(call->client, listed) && cake__multi_all(call->client, is_unrelated_read));
}

bool cake__overtaking_admits(const cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    if (!client->server->step.is_writing ||
        cake__may_overtake(call, cake__listed_find(&client->server->table, call->argv[0])))
        return true;
    client->is_deferred = client->was_deferred = true;
    cake__txn_fail(call->txn, CAKE__PAUSED);
    return false;
}

/* A read that has been deferred once joins the step. Otherwise a stream of writes to its key could starve it.
 * A script joins the step if the previous command of its client has written, so that such scripts share a commit. */
bool cake__should_overtake(const cake__resp_client_t *client, const cake__listed_t *listed)
{
    return cake__overtaking_is_possible(client->server) && client->server->txn.count > 0 &&
           (cake__only_reads(listed) || is_plain_exec(client, listed) ||
            (is_script(listed) && !client->has_run_write)) &&
           !client->has_had_turn && !client->was_deferred;
}
