/* resume.c: see resume.h. */
#include "rpc/resume.h"

#include "rpc/channel.h"

#define OUTAGE_NS (1400 * CAKE_NS_PER_MS) /* After a shorter gap, TCP retransmits within a second anyway. */
#define GRACE_NS  (200 * CAKE_NS_PER_MS)  /* The channel gets this long to recover without help. */
#define STUCK_NS  (1000 * CAKE_NS_PER_MS) /* A connection that has moved bytes more recently is kept. */

/* A slow handler does not look like this, because the peer's kernel still acknowledges the requests. */
static bool has_unacknowledged_bytes(const cake_channel_t *channel)
{
    const cake_env_ops_t *ops = channel->env->ops;
    uint64_t taken;
    return channel->state == CAKE__CHANNEL_READY && channel->current->state == CAKE__CONN_OPEN && ops->version >= 3 &&
           ops->stream_taken(channel->current->stream, &taken);
}

static bool is_stuck(cake_channel_t *channel)
{
    const uint64_t attempt_ns = channel->connect_until_ns - channel->connect_timeout_ms * CAKE_NS_PER_MS;
    if (channel->is_closing || attempt_ns > channel->peer_returned_ns)
        return false;
    if (channel->state == CAKE__CHANNEL_BACKOFF || channel->state == CAKE__CHANNEL_CONNECTING)
        return true;
    return has_unacknowledged_bytes(channel) &&
           cake__conn_moved_ns(channel->current, cake__now_ns(channel->env)) <= channel->peer_returned_ns;
}

static void on_grace_ended(void *arg)
{
    if (is_stuck(arg))
        cake__channel_reconnect(arg);
}

void cake__channel_resume_init(cake_channel_t *channel)
{
    channel->resume_timer = CAKE_TIMER_INIT(on_grace_ended, channel);
    channel->peer_heard_ns = cake__now_ns(channel->env);
}

void cake__channel_peer_heard(cake_channel_t *channel, bool is_regular)
{
    const uint64_t now_ns = cake__now_ns(channel->env), gap_ns = now_ns - channel->peer_heard_ns;
    uint64_t check_ns = now_ns + GRACE_NS;
    channel->peer_heard_ns = now_ns;
    if (!is_regular || gap_ns < OUTAGE_NS || channel->is_closing)
        return;
    if (has_unacknowledged_bytes(channel))
        check_ns = cake__max_u64(check_ns, cake__conn_moved_ns(channel->current, now_ns) + STUCK_NS);
    channel->peer_returned_ns = now_ns;
    if (is_stuck(channel))
        channel->env->ops->timer_arm(channel->env, &channel->resume_timer, check_ns);
}
