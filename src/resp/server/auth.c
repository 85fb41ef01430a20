/* auth.c implements AUTH, and applies new users to the connections. */
#include "resp/server/auth.h"

#include "resp/session/rights.h"

const cake_user_t *cake__find_file_user(const cake__resp_context_t *context, cake_slice_t name)
{
    return context->users == NULL ? NULL : cake_users_find(context->users, name);
}

const cake__acl_user_t *cake__find_replicated_user(const cake__resp_context_t *context, cake_slice_t name)
{
    const cake__acl_user_t *user = cake__acl_find(context->access.set, name);
    const bool is_hidden = user == NULL || context->access.is_loading || cake__find_file_user(context, name) != NULL ||
                           cake__acl_is_ignored(user, context->users != NULL);
    return is_hidden ? NULL : user;
}

/* ---- Logins ------------------------------------------------------------------------------------------------------ */

static void stop_login_timer(cake__resp_client_t *client)
{
    client->server->store->env->ops->timer_cancel(client->server->store->env, &client->connection.timer);
}

/* Every attempt computes one hash, whether or not the user exists. */
static int check_password(cake__session_t *session, cake_slice_t name, cake_slice_t password)
{
    const cake__resp_context_t *context = session->context;
    const cake__acl_user_t *replicated = cake__find_replicated_user(context, name);
    const cake_user_t *of_file = NULL;
    cake__acl_login_t login = {.unix_ms = cake__wall_ms(context->store->env)};
    int err = 0;
    if (cake__find_file_user(context, name) != NULL)
        err = cake_users_login(context->users, name, password, &of_file);
    else if (password.len <= CAKE_PASSWORD_MAX)
        err = cake__acl_digest(password, login.digest);
    else if (replicated == NULL || !replicated->needs_no_password)
        err = CAKE_EUNAUTHENTICATED;
    if (err == 0 && of_file == NULL && (replicated == NULL || !cake__acl_accepts(replicated, login.digest)))
        err = CAKE_EUNAUTHENTICATED;
    if (err != 0)
        return err;
    session->user = of_file;
    session->access.user = replicated;
    session->access.login = login;
    return 0;
}

bool cake__login(cake__resp_call_t *call, cake_slice_t name, cake_slice_t password)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake__resp_context_t *context = client->session.context;
    if (context->access.is_loading && cake__find_file_user(context, name) == NULL)
        return cake__reject(call, CAKE__USERS_LOADING);
    const int err = check_password(&client->session, name, password);
    if (err == CAKE_EUNAUTHENTICATED) {
        cake__protection_note_failed_login(client);
        cake__report_denial(call, CAKE__ACL_DENIED_LOGIN, name, cake__slice_str("AUTH"));
        return cake__reject(call, "WRONGPASS invalid username-password pair or user is disabled.");
    }
    if (err != 0) {
        cake__reply_failure(&call->reply, err, NULL);
        return false;
    }
    client->avoids_eviction &=
        client->session.user != NULL ? cake__may_administer(&client->session) : cake__has_all_rights(&client->session);
    stop_login_timer(client);
    return true;
}

static void run_auth(cake__resp_call_t *call)
{
    if (call->argc > 3)
        cake__syntax_error(call);
    else if (call->argc == 2 && cake__session_of(call)->context->access.open_user != NULL)
        cake__reply_error(&call->reply, "ERR AUTH <password> called without any password configured for the default "
                                        "user. Are you sure your configuration is correct?");
    else if (cake__login(call, call->argc == 2 ? cake__slice_str(CAKE__ACL_DEFAULT) : call->argv[1],
                         call->argv[call->argc - 1]))
        cake__reply_ok(&call->reply);
}

/* The description has only the fields of CLIENT INFO that a step may read. */
static void log_denial(const cake__resp_call_t *call, cake__acl_denial_t denial)
{
    const cake__resp_client_t *client = cake__client_of(call);
    const cake__session_t *session = &client->session;
    cake__resp_context_t *context = session->context;
    const uint64_t now_ms = cake__wall_ms(context->store->env);
    cake__buf_t text = {.alloc = context->alloc};
    char addr[CAKE_ADDR_TEXT_MAX];
    cake_addr_format(&session->peer, addr);
    cake__put_text(&text, "id=%llu addr=%s name=%s age=%llu db=%u cmd=%s user=%s resp=%u lib-name=%s lib-ver=%s",
                   (unsigned long long)session->id, addr, session->name,
                   (unsigned long long)((now_ms - cake__min_u64(now_ms, client->since_ms)) / 1000), session->state.db,
                   client->last_command == NULL ? "NULL" : client->last_command, cake__user_name(session),
                   session->protocol, client->library, client->library_version);
    denial.client = cake__buf_slice(&text);
    if (text.err == 0)
        cake__acl_log_add(&context->access.log, context->alloc, &denial, now_ms);
    cake__buf_free(&text);
}

/* ---- New users --------------------------------------------------------------------------------------------------- */

/* Returns false if the connection has to close. */
static bool renew_replicated_user(cake__session_t *session)
{
    const cake__resp_context_t *context = session->context;
    const cake__acl_user_t *old = session->access.user;
    const cake__acl_user_t *user = cake__acl_renew(context->access.set, old, &session->access.login);
    const bool is_hidden = user != NULL && user != cake__find_replicated_user(context, user->name);
    session->access.user = is_hidden ? NULL : user;
    if (session->access.user != NULL)
        return true;
    if (cake__is_changing_users(session)) { /* The connection closes after the reply. */
        session->access.user = &cake__acl_nobody;
        return true;
    }
    return is_hidden && old->needs_no_password && cake__acl_is_default(old->name); /* The client can still log in. */
}

/* A connection closes if its user is gone, or may no longer receive what it has subscribed to. */
static void renew_client(cake__resp_client_t *client)
{
    cake__session_t *session = &client->session;
    bool may_stay = true;
    if (session->user != NULL) {
        session->user = cake_users_renew(session->context->users, session->user);
        may_stay = session->user != NULL;
    } else if (session->access.user == NULL && session->context->access.open_user != NULL && !session->is_closing) {
        cake__log_out(session);
        stop_login_timer(client);
    } else if (session->access.user != NULL && session->access.user != &cake__acl_superuser) {
        may_stay = renew_replicated_user(session);
    }
    client->avoids_eviction &= cake__may_administer(session);
    if (!may_stay || !cake__may_keep_subscriptions(session))
        cake__client_close(client);
}

bool cake__users_have_changed(const cake__resp_server_t *server)
{
    const cake__context_access_t *access = &server->context.access;
    return server->next_users != NULL ||
           (access->replica != NULL && (cake__acl_replica_set(access->replica) != access->set ||
                                        cake__acl_replica_is_loading(access->replica) != access->is_loading));
}

static void switch_users(cake__resp_server_t *server)
{
    cake__resp_context_t *context = &server->context;
    cake__context_access_t *access = &context->access;
    cake_users_t *old_file = server->next_users != NULL ? context->users : NULL;
    cake__acl_set_t *old_set = access->replica != NULL ? access->set : NULL;
    context->users = server->next_users != NULL ? server->next_users : context->users;
    server->next_users = NULL;
    if (access->replica != NULL) {
        access->set = cake__acl_set_retain(cake__acl_replica_set(access->replica));
        access->is_loading = cake__acl_replica_is_loading(access->replica);
        cake__acl_replica_enforce(access->replica, cake__acl_revision(access->set));
    }
    const cake__acl_user_t *user = cake__find_replicated_user(context, cake__slice_str(CAKE__ACL_DEFAULT));
    access->open_user = user != NULL && user->is_on && user->needs_no_password ? user : NULL;
    CAKE_LIST_FOR_EACH(link, &context->sessions)
    renew_client(CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link));
    cake_users_release(old_file);
    cake__acl_set_release(old_set);
}

void cake__users_renew(cake__resp_server_t *server)
{
    if (cake__users_have_changed(server))
        switch_users(server);
}

static void on_replica_changed(void *arg)
{
    cake__step_request(&((cake__resp_server_t *)arg)->merging);
}

int cake__users_start(cake__resp_server_t *server)
{
    cake__context_access_t *access = &server->context.access;
    access->on_denial = log_denial;
    const int err = cake__acl_replica_open(server->store, on_replica_changed, server, &access->replica);
    if (err == 0)
        switch_users(server);
    return err;
}

void cake__users_stop(cake__resp_server_t *server)
{
    cake__acl_replica_close(server->context.access.replica);
    server->context.access.replica = NULL;
}

/* clang-format off */
const cake__command_t cake__auth_commands[] = {
    {"auth", run_auth, -2,
     CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_NO_BATCH | CMD_ALLOW_BUSY | CMD_NO_AUTH | CMD_SENSITIVE,
     GROUP_CONNECTION, NO_KEYS,
     "[username] password", "Logs in as a user."},
    {NULL},
};
/* clang-format on */
