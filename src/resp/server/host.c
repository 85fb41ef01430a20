/* host.c implements the callbacks through which sessions and modes reach the server (session/context.h). */
#include "resp/server/auth.h"

static void resume(cake__session_t *session)
{
    cake__client_resume(cake__client_of_session(session));
}

static void wake(cake__session_t *session)
{
    cake__client_wake(cake__client_of_session(session));
}

static void pushed(cake__session_t *session)
{
    cake__client_pushed(cake__client_of_session(session));
}

static void disconnect(cake__session_t *session, const char *reason)
{
    cake__protection_disconnect(cake__client_of_session(session), reason);
}

static bool has_gone(const cake__session_t *session)
{
    return cake__client_has_gone(cake__client_of_session(session));
}

static void relay(cake__resp_context_t *context, const cake__message_t *message)
{
    cake__relay_add(cake__server_of(context), message);
}

static void on_subscription(cake__resp_context_t *context, const cake__topic_t *topic)
{
    cake__subscriptions_report(context->consistent, topic);
}

static void on_step(cake__resp_context_t *context, cake__step_point_t point)
{
    cake__resp_server_t *server = cake__server_of(context);
    switch (point) {
    case CAKE__STEP_BEGINS:
        while (!cake__list_is_empty(&context->gone))
            cake__client_free(CAKE_CONTAINER_OF(context->gone.next, cake__resp_client_t, session.queue_link));
        cake__users_renew(server);
        cake__databases_continue(server);
        cake__proxies_admit(server);
        break;
    case CAKE__STEP_DELIVERS:
        cake__relay_deliver(server);
        cake__query_serve(server);
        cake__redirects_maintain(server);
        break;
    case CAKE__STEP_TOOK_TURNS:
        cake__notices_deliver(&server->consistent);
        break;
    }
}

static bool has_work(const cake__resp_context_t *context)
{
    return cake__users_have_changed(cake__server_of(context)) || context->consistent->has_notices ||
           cake__server_of(context)->has_new_proxies || cake__databases_need_step(cake__server_of(context));
}

static void check_closed(cake__resp_context_t *context)
{
    cake__server_check_closed(cake__server_of(context));
}

static void request_step(cake__resp_context_t *context)
{
    cake__step_request(context->merging);
}

const cake__host_t cake__server_host = {
    .run_next = cake__dispatch_next,
    .resume = resume,
    .wake = wake,
    .pushed = pushed,
    .disconnect = disconnect,
    .has_gone = has_gone,
    .list_shared_settings = cake__config_list_shared,
    .may_bypass_port = cake__cluster_may_bypass_port,
    .is_bucket_mapped_here = cake__cluster_is_bucket_mapped_here,
    .is_mapped_elsewhere = cake__cluster_is_mapped_elsewhere,
    .relay = relay,
    .on_subscription = on_subscription,
    .open_route = cake__redirect_open,
    .send_on_route = cake__redirect_send,
    .close_route = cake__redirect_close,
    .on_step = on_step,
    .has_work = has_work,
    .check_closed = check_closed,
    .request_step = request_step,
    .may_overtake = cake__may_overtake,
    .open_script_thread = cake__step_open_script_thread,
    .claim_script_thread = cake__step_claim_script_thread,
};
