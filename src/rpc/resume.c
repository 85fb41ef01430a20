/* resume.c: see resume.h. */
#include "rpc/resume.h"

#include "rpc/channel.h"

#define OUTAGE_NS (1400 * CAKE_NS_PER_MS) /* After a shorter gap, TCP retransmits within a second anyway. */
#define GRACE_NS  (200 * CAKE_NS_PER_MS)  /* The channel gets this long to recover without help. */
#define STUCK_NS  (1000 * CAKE_NS_PER_MS) /* A connection that has moved bytes more recently is kept. */
#define PING_NS   (700 * CAKE_NS_PER_MS)  /* A ping may be pending this long without any progress. */

static bool is_open(const cake_channel_t *channel)
{
    return channel->state == CAKE__CHANNEL_READY && channel->current->state == CAKE__CONN_OPEN &&
           channel->env->ops->version >= 3;
}

/* A slow handler does not look like this, because the peer's kernel still acknowledges the requests. */
static bool has_unacknowledged_bytes(const cake_channel_t *channel)
{
    uint64_t taken;
    return is_open(channel) && channel->env->ops->stream_taken(channel->current->stream, &taken);
}

/* Returns whether the connection or attempt is older than the end of the outage. */
static bool predates_return(const cake_channel_t *channel)
{
    const uint64_t attempt_ns = channel->connect_until_ns - channel->connect_timeout_ms * CAKE_NS_PER_MS;
    return !channel->is_closing && attempt_ns <= channel->peer_returned_ns;
}

static bool is_stuck(cake_channel_t *channel)
{
    if (!predates_return(channel))
        return false;
    if (channel->state == CAKE__CHANNEL_BACKOFF || channel->state == CAKE__CHANNEL_CONNECTING)
        return true;
    return has_unacknowledged_bytes(channel) &&
           cake__conn_moved_ns(channel->current, cake__now_ns(channel->env)) <= channel->peer_returned_ns;
}

/* Some progress does not prove a recovery: TCP can deliver one segment and then wait for its long timeout again, and
 * the two directions back off independently. The channel is therefore watched until a ping has made the round trip. */
static void check_round_trip(cake_channel_t *channel)
{
    cake__conn_t *conn = channel->current;
    const uint64_t now_ns = cake__now_ns(channel->env);
    if (!predates_return(channel) || !is_open(channel) || conn->was_paused)
        return;
    if (channel->resume_ping == 0) {
        cake__h2_ping(conn->h2);
        channel->resume_ping = cake__h2_pings_sent(conn->h2);
        channel->env->ops->timer_arm(channel->env, &channel->resume_timer, now_ns + PING_NS);
        cake__conn_kick(conn);
        return;
    }
    if (cake__h2_pings_back(conn->h2) >= channel->resume_ping)
        return;
    /* On a slow link, the ping may still be waiting behind other bytes. */
    const uint64_t moved_ns =
        has_unacknowledged_bytes(channel) ? cake__conn_moved_ns(conn, now_ns) : conn->last_read_ns;
    if (moved_ns + PING_NS <= now_ns)
        cake__channel_reconnect(channel);
    else
        channel->env->ops->timer_arm(channel->env, &channel->resume_timer, moved_ns + PING_NS);
}

static void on_grace_ended(void *arg)
{
    cake_channel_t *channel = arg;
    if (channel->resume_ping == 0 && is_stuck(channel))
        cake__channel_reconnect(channel);
    else
        check_round_trip(channel);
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
    channel->resume_ping = 0;
    if (is_stuck(channel))
        channel->env->ops->timer_arm(channel->env, &channel->resume_timer, check_ns);
}
