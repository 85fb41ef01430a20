/* resume.c: see resume.h. */
#include "rpc/resume.h"

#include "rpc/channel.h"

/* A gap of this length between datagrams counts as an outage. After a shorter gap, TCP retransmits within a second. */
#define OUTAGE_NS (1400 * CAKE_NS_PER_MS)
/* A connection or a connection attempt is suspected of being stuck after this time without progress. The time exceeds
 * the minimum retransmission timeout of Linux (200 ms), so that one lost segment does not cost a connection. */
#define STALL_NS (250 * CAKE_NS_PER_MS)
/* Linux repeats an unanswered connection request after this time, and then only after twice that time. */
#define REPETITION_NS (1000 * CAKE_NS_PER_MS)
/* A probe checks a connection after this time without input. */
#define IDLE_NS (1000 * CAKE_NS_PER_MS)
/* A check polls at this interval, because the kernel has no event for acknowledged bytes. */
#define POLL_MS 20u
/* Both nodes have normally replaced their stuck connections this long after an outage. */
#define RECOVERY_NS (1000 * CAKE_NS_PER_MS)

typedef enum resume_verdict { VERDICT_PENDING, VERDICT_KEEP, VERDICT_RECONNECT } resume_verdict_t;

static uint64_t attempt_ns_of(const cake_channel_t *channel)
{
    return channel->connect_until_ns - channel->connect_timeout_ms * CAKE_NS_PER_MS;
}

/* Returns whether the connection or attempt is older than the check. */
static bool predates_check(const cake_channel_t *channel)
{
    return !channel->is_closing && attempt_ns_of(channel) <= channel->resume.began_ns;
}

/* If the peer was silent during both requests of an attempt, the attempt would time out and fail the waiting calls. */
static bool has_stuck_attempt(const cake_channel_t *channel, uint64_t now_ns)
{
    return channel->state == CAKE__CHANNEL_CONNECTING && !channel->is_closing &&
           channel->peer_heard_ns <= attempt_ns_of(channel) && now_ns >= attempt_ns_of(channel) + REPETITION_NS;
}

/* Sends a ping if *ping is 0, and returns whether the reply to *ping has arrived. cake__conn_echo would send nothing
 * while an older ping is pending, and the reply to an older ping does not prove that requests arrive now. */
static bool ping_poll(cake__conn_t *conn, uint64_t *ping)
{
    if (*ping == 0) {
        *ping = cake__h2_pings_sent(conn->h2) + 1;
        cake__h2_ping(conn->h2);
        cake__conn_kick(conn);
    }
    return cake__h2_pings_back(conn->h2) >= *ping;
}

static bool has_unacknowledged_bytes(cake__conn_t *conn)
{
    uint64_t taken;
    return cake__h2_has_output(conn->h2) || conn->kind->env->ops->stream_taken(conn->stream, &taken);
}

/* On a slow link, the ping and its reply wait for earlier bytes, so those bytes count as progress. Outgoing bytes no
 * longer count once the ping is delivered, because the peer acknowledges requests even while its replies are stuck. */
static void progress_update(cake__resume_check_t *check, cake__conn_t *conn, uint64_t now_ns)
{
    const uint64_t moved_ns = check->is_ping_delivered ? conn->last_read_ns : cake__conn_moved_ns(conn, now_ns);
    check->is_ping_delivered = check->is_ping_delivered || !has_unacknowledged_bytes(conn);
    if (moved_ns > check->progress_ns) {
        check->progress_ns = moved_ns;
        check->trial_ping = 0;
    }
}

static resume_verdict_t trial_poll(cake_channel_t *channel, uint64_t now_ns)
{
    cake__resume_check_t *check = &channel->resume;
    if (check->trial == NULL) {
        check->trial_until_ns = now_ns + channel->connect_timeout_ms * CAKE_NS_PER_MS;
        const int err = cake__channel_connect(channel, &channel->addrs[channel->addr_next - 1], &check->trial);
        return err == 0 ? VERDICT_PENDING : VERDICT_KEEP;
    }
    if (!check->is_trial_ready || check->trial->state != CAKE__CONN_OPEN)
        return now_ns < check->trial_until_ns ? VERDICT_PENDING : VERDICT_KEEP;
    return ping_poll(check->trial, &check->trial_ping) ? VERDICT_RECONNECT : VERDICT_PENDING;
}

static resume_verdict_t check_poll(cake_channel_t *channel, uint64_t now_ns)
{
    cake__resume_check_t *check = &channel->resume;
    cake__conn_t *conn = channel->current;
    if (!predates_check(channel))
        return VERDICT_KEEP;
    if (channel->state == CAKE__CHANNEL_BACKOFF || channel->state == CAKE__CHANNEL_CONNECTING)
        return now_ns < check->progress_ns + STALL_NS ? VERDICT_PENDING : VERDICT_RECONNECT;
    if (channel->state != CAKE__CHANNEL_READY || conn->state != CAKE__CONN_OPEN || channel->env->ops->version < 3)
        return VERDICT_KEEP;
    if (conn->was_paused || ping_poll(conn, &check->ping)) /* A paused connection would not read the reply. */
        return VERDICT_KEEP;
    progress_update(check, conn, now_ns);
    return now_ns < check->progress_ns + STALL_NS ? VERDICT_PENDING : trial_poll(channel, now_ns);
}

static void on_poll(void *arg)
{
    cake_channel_t *channel = arg;
    const resume_verdict_t verdict = check_poll(channel, cake__now_ns(channel->env));
    if (verdict == VERDICT_PENDING)
        cake__timer_arm_ms(channel->env, &channel->resume_timer, POLL_MS);
    else
        cake__channel_resume_stop(channel);
    if (verdict == VERDICT_RECONNECT)
        cake__channel_reconnect(channel);
}

void cake__channel_resume_init(cake_channel_t *channel)
{
    channel->resume_timer = CAKE_TIMER_INIT(on_poll, channel);
    channel->peer_heard_ns = cake__now_ns(channel->env);
}

void cake__channel_resume_stop(cake_channel_t *channel)
{
    channel->env->ops->timer_cancel(channel->env, &channel->resume_timer);
    if (channel->resume.trial != NULL)
        cake__conn_end(channel->resume.trial, CAKE_ECLOSED);
    channel->resume = (cake__resume_check_t){0};
}

void cake__channel_peer_heard(cake_channel_t *channel, bool is_regular)
{
    const uint64_t now_ns = cake__now_ns(channel->env), gap_ns = now_ns - channel->peer_heard_ns;
    if (has_stuck_attempt(channel, now_ns))
        cake__channel_reconnect(channel);
    channel->peer_heard_ns = now_ns;
    if (!is_regular || gap_ns < OUTAGE_NS)
        return;
    cake__channel_resume_stop(channel);
    channel->peer_returned_ns = channel->resume.began_ns = channel->resume.progress_ns = now_ns;
    on_poll(channel);
}

void cake__channel_probe(cake_channel_t *channel)
{
    const uint64_t now_ns = cake__now_ns(channel->env);
    if (channel->resume_timer.is_armed || channel->state != CAKE__CHANNEL_READY ||
        now_ns < channel->current->last_read_ns + IDLE_NS)
        return;
    channel->resume.began_ns = channel->resume.progress_ns = now_ns;
    on_poll(channel);
}

bool cake__channel_is_recovering(const cake_channel_t *channel)
{
    return channel->peer_returned_ns != 0 && cake__now_ns(channel->env) < channel->peer_returned_ns + RECOVERY_NS;
}
