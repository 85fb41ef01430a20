/* auth.c implements AUTH, and applies new users to the connections. */
#include "resp/server/auth.h"

#include <stdio.h>

#include "resp/session/rights.h"

static bool is_open(const cake__acl_user_t *user)
{
    return user->is_on && user->needs_no_password;
}

static bool is_ignored(const cake__resp_context_t *context, const cake__acl_user_t *user)
{
    return cake__acl_is_ignored(user, context->users != NULL);
}

/* A configured default user without a password is composed (acl/file.h). With all rights, it is just the replicated
 * user. */
static void compose_default_user(cake__resp_server_t *server)
{
    const cake__context_access_t *access = &server->context.access;
    const cake_slice_t name = cake__slice_str(CAKE__ACL_DEFAULT);
    const cake__acl_user_t *configured = cake__acl_find(server->configured_users, name);
    const cake__acl_user_t *replicated = cake__acl_find(access->set, name);
    const cake__acl_user_t *composed = &server->composed_default.user;
    server->configured_default = is_open(configured) ? NULL : configured;
    if (!is_open(configured) || configured->is_unrestricted)
        return;
    cake__acl_compose(configured, replicated, &server->composed_default);
    server->configured_default = access->is_loading || is_ignored(&server->context, composed) ? NULL : composed;
}

const cake__acl_user_t *cake__find_configured_user(const cake__resp_context_t *context, cake_slice_t name)
{
    const cake__resp_server_t *server = cake__server_of(context);
    return cake__acl_is_default(name) ? server->configured_default : cake__acl_find(server->configured_users, name);
}

const cake_user_t *cake__find_file_user(const cake__resp_context_t *context, cake_slice_t name)
{
    const bool is_hidden = context->users == NULL || cake__find_configured_user(context, name) != NULL;
    return is_hidden ? NULL : cake_users_find(context->users, name);
}

const cake__acl_user_t *cake__find_acl_user(const cake__resp_context_t *context, cake_slice_t name)
{
    const cake__acl_user_t *configured = cake__find_configured_user(context, name);
    if (configured != NULL)
        return configured;
    const cake__acl_user_t *user = cake__acl_find(context->access.set, name);
    const bool is_hidden = user == NULL || context->access.is_loading || cake__find_file_user(context, name) != NULL ||
                           is_ignored(context, user);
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
    const cake__acl_user_t *of_acl = cake__find_acl_user(context, name);
    const cake_user_t *of_file = NULL;
    cake__acl_login_t login = {.unix_ms = cake__wall_ms(context->store->env)};
    int err = 0;
    if (cake__find_file_user(context, name) != NULL)
        err = cake_users_login(context->users, name, password, &of_file);
    else if (password.len <= CAKE_PASSWORD_MAX)
        err = cake__acl_digest(password, login.digest);
    else if (of_acl == NULL || !of_acl->needs_no_password)
        err = CAKE_EUNAUTHENTICATED;
    if (err == 0 && of_file == NULL && (of_acl == NULL || !cake__acl_accepts(of_acl, login.digest)))
        err = CAKE_EUNAUTHENTICATED;
    if (err != 0)
        return err;
    session->user = of_file;
    session->access.user = of_acl;
    session->access.login = login;
    return 0;
}

bool cake__login(cake__resp_call_t *call, cake_slice_t name, cake_slice_t password)
{
    cake__resp_client_t *client = cake__client_of(call);
    const cake__resp_context_t *context = client->session.context;
    if (context->access.is_loading && !cake__user_exists(context, name))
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
static bool renew_acl_user(cake__session_t *session)
{
    const cake__resp_context_t *context = session->context;
    const cake__acl_user_t *old = session->access.user;
    const cake__acl_login_t *login = &session->access.login;
    const cake__acl_user_t *user =
        old->created == CAKE__ACL_CONFIGURED
            ? cake__acl_renew_configured(cake__find_configured_user(context, old->name), login)
            : cake__acl_renew(context->access.set, old, login);
    const bool is_hidden = user != NULL && user != cake__find_acl_user(context, user->name);
    session->access.user = is_hidden ? NULL : user;
    if (session->access.user != NULL)
        return true;
    if (cake__is_changing_users(session)) { /* The connection closes after the reply. */
        session->access.user = &cake__acl_nobody;
        return true;
    }
    if (!is_hidden || !old->needs_no_password || !cake__acl_is_default(old->name))
        return false;
    cake__log_out(session); /* The client has never logged in, so it continues like a new connection. */
    return true;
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
        may_stay = renew_acl_user(session);
    }
    client->avoids_eviction &= cake__may_administer(session);
    if (!may_stay || !cake__may_keep_subscriptions(session))
        cake__client_close(client);
}

bool cake__users_have_changed(const cake__resp_server_t *server)
{
    const cake__context_access_t *access = &server->context.access;
    return server->next_users != NULL || server->next_configured_users != NULL ||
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
    cake__acl_set_t *old_configured = server->next_configured_users != NULL ? server->configured_users : NULL;
    if (server->next_configured_users != NULL)
        server->configured_users = server->next_configured_users;
    server->next_configured_users = NULL;
    if (access->replica != NULL) {
        access->set = cake__acl_set_retain(cake__acl_replica_set(access->replica));
        access->is_loading = cake__acl_replica_is_loading(access->replica);
        cake__acl_replica_enforce(access->replica, cake__acl_revision(access->set));
    }
    compose_default_user(server);
    const cake__acl_user_t *user = cake__find_acl_user(context, cake__slice_str(CAKE__ACL_DEFAULT));
    access->open_user = user != NULL && is_open(user) ? user : NULL;
    CAKE_LIST_FOR_EACH(link, &context->sessions)
    renew_client(CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link));
    cake_users_release(old_file);
    cake__acl_set_release(old_set);
    cake__acl_set_release(old_configured);
    cake__acl_load_resume(server);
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

/* ---- Configured users -------------------------------------------------------------------------------------------- */

static cake__acl_set_t *parse_acl(const cake__redis_acl_t *acl, const cake_alloc_t *alloc, cake__acl_outcome_t *outcome)
{
    const cake__acl_file_t file = {acl->text, acl->denials, acl->password_rule, cake__server_commands,
                                   acl->opens_channels};
    return cake__acl_file_parse(&file, alloc, outcome);
}

int cake__users_init(cake__resp_server_t *server, const cake__redis_extras_t *extras)
{
    cake__acl_outcome_t outcome;
    if (extras->acl.text == NULL)
        return 0;
    server->configured_users = parse_acl(&extras->acl, server->alloc, &outcome);
    return server->configured_users != NULL ? 0 : CAKE_EINVAL;
}

/* The set `unlimited` has the default user that the password alone would create. */
static void summarize_acl(const cake__acl_set_t *set, const cake__acl_set_t *unlimited, cake__redis_acl_summary_t *out)
{
    const cake__acl_user_t *user = cake__acl_find(set, cake__slice_str(CAKE__ACL_DEFAULT)), *usual = unlimited->users;
    const bool has_usual_login =
        usual->needs_no_password ? is_open(user) : cake__acl_accepts(user, usual->passwords.data);
    out->requires_login = !is_open(user);
    out->limits_default = !has_usual_login || !user->is_unrestricted;
}

int cake__redis_check_acl(const cake__redis_acl_t *acl, cake__redis_acl_summary_t *summary)
{
    const cake__redis_acl_t variants[] = {
        *acl, {acl->text, NULL, acl->password_rule, acl->opens_channels}, {"", NULL, acl->password_rule}};
    cake__acl_set_t *sets[CAKE_COUNT_OF(variants)] = {NULL};
    cake__acl_outcome_t outcome;
    bool is_valid = true;
    for (size_t i = 0; i < CAKE_COUNT_OF(variants) && is_valid; i++)
        is_valid = (sets[i] = parse_acl(&variants[i], cake__alloc_or_default(NULL), &outcome)) != NULL;
    if (is_valid)
        summarize_acl(sets[1], sets[2], summary);
    else
        (void)snprintf(summary->message, sizeof summary->message, "%s", outcome.error);
    for (size_t i = 0; i < CAKE_COUNT_OF(sets); i++)
        cake__acl_set_release(sets[i]);
    return is_valid ? 0 : CAKE_EPARSE;
}

typedef struct {
    cake__resp_server_t *server;
    cake__acl_set_t *set;
} replacement_t;

/* Leaves a set that no session has used in the argument, for the caller to release. */
static int replace_configured_users(void *arg)
{
    replacement_t *replacement = arg;
    cake__acl_set_t *unused = replacement->server->next_configured_users;
    replacement->server->next_configured_users = replacement->set;
    replacement->set = unused;
    cake__step_request(&replacement->server->merging);
    return 0;
}

int cake__redis_set_acl(cake_redis_t *redis, const cake__redis_acl_t *acl)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    cake__acl_outcome_t outcome;
    replacement_t replacement = {server, parse_acl(acl, server->alloc, &outcome)};
    if (replacement.set == NULL)
        return CAKE_EPARSE;
    const int err = cake__store_run(server->store, replace_configured_users, &replacement);
    cake__acl_set_release(replacement.set);
    return err;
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
