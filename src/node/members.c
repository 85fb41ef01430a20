/* members.c: watchers of the members, calls that wait for members, and the list of members.
 *
 * What watchers are told comes from comparing the gossip core with `told`. So if there is no memory, events are late,
 * but never lost: retry_timer has both compared again. */
#include "node/identity_state.h"

static void check_waits(cake_node_t *node);

/* ---- records ----------------------------------------------------------------------------------------------------- */

static cake_status_t public_status(cake__gossip_status_t status)
{
    switch (status) {
    case CAKE__GOSSIP_ALIVE:
        return CAKE_ALIVE;
    case CAKE__GOSSIP_SUSPECT:
        return CAKE_SUSPECT;
    case CAKE__GOSSIP_DEAD:
        return CAKE_DEAD;
    default:
        return CAKE_LEFT;
    }
}

static void public_record(const cake__gossip_member_t *member, cake_member_t *out)
{
    memset(out, 0, sizeof *out); /* the padding, too, since records are compared by memcmp */
    out->node_id = member->who.node_id;
    out->generation = member->first_generation; /* so it changes with the process, and only then */
    cake_addr_format(&member->addr, out->address);
    size_t len = strlen(member->data_center);
    memcpy(out->data_center, member->data_center, len < sizeof out->data_center ? len : sizeof out->data_center - 1);
    out->status = public_status(member->status);
    out->is_self = member->is_self;
    out->is_degraded = member->is_degraded;
    out->phi = member->phi;
    memcpy(out->version, cake__member_version(member).text, sizeof out->version);
}

/* ---- runs -------------------------------------------------------------------------------------------------------- */

static uint32_t run_of(const cake__gossip_who_t *who)
{
    return (uint32_t)cake__load_le(who->nonce, 4) | 1;
}

uint32_t cake__node_run(const cake_node_t *node)
{
    cake__gossip_member_t self;
    cake__gossip_self(node->gossip, &self);
    return run_of(&self.who);
}

bool cake__node_is_run(const cake_node_t *node, uint16_t id, uint32_t run)
{
    cake__gossip_member_t member;
    return cake__gossip_find_member(node->gossip, id, &member) && run_of(&member.who) == run;
}

/* ---- telling watchers -------------------------------------------------------------------------------------------- */

static void tell(cake_node_t *node, cake_membership_kind_t kind, const cake_member_t *member)
{
    CAKE_LIST_FOR_EACH(link, &node->watches)
    {
        cake__node_watch_t *watch = CAKE_CONTAINER_OF(link, cake__node_watch_t, link);
        if (!watch->is_stopped && watch->first_change <= node->change_count)
            watch->fn(watch->arg, kind, member);
    }
}

static size_t find_told(const cake_node_t *node, uint16_t id)
{
    size_t low = 0, high = node->told_count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (node->told[middle].member.node_id < id)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

const cake_member_t *cake__node_told(const cake_node_t *node, uint16_t id)
{
    size_t at = find_told(node, id);
    return at < node->told_count && node->told[at].member.node_id == id ? &node->told[at].member : NULL;
}

/* Tells the events that lead from one record of an id to the next. Another generation means another process. */
static void tell_change(cake_node_t *node, const cake_member_t *before, const cake_member_t *now)
{
    bool was_live = before != NULL && cake__member_is_live(before);
    bool is_new_run = before == NULL || (before->generation != now->generation);
    if (was_live && is_new_run) {
        cake_member_t departed = *before;
        departed.status = CAKE_DEAD;
        tell(node, CAKE_MEMBER_LEFT, &departed);
    }
    if (cake__member_is_live(now))
        tell(node, was_live && !is_new_run ? CAKE_MEMBER_UPDATED : CAKE_MEMBER_JOINED, now);
    else if (was_live && !is_new_run)
        tell(node, CAKE_MEMBER_LEFT, now);
}

/* Puts a member's record into `told`, and tells the watchers if it has changed. False: no memory. */
static bool tell_member(cake_node_t *node, const cake__gossip_member_t *member)
{
    cake_member_t now;
    public_record(member, &now);
    now.phi = 0;
    uint64_t version = now.is_self ? 0 : member->version;
    size_t at = find_told(node, now.node_id);
    bool is_known = at < node->told_count && node->told[at].member.node_id == now.node_id;
    if (is_known && node->told[at].version == version && memcmp(&node->told[at].member, &now, sizeof now) == 0)
        return true;
    if (!is_known) {
        cake__told_t *told = cake__grow(node->alloc, node->told, node->told_count, &node->told_capacity, sizeof *told);
        if (told == NULL)
            return false;
        node->told = told;
    }
    cake_member_t before = {0};
    if (is_known) {
        before = node->told[at].member;
    } else {
        memmove(&node->told[at + 1], &node->told[at], (node->told_count - at) * sizeof *node->told);
        node->told_count++;
    }
    node->told[at].member = now;
    node->told[at].version = version;
    node->change_count++;
    if (!is_known || before.generation != now.generation || before.status != now.status)
        cake__bootstrap_restart(node);
    if (!cake__member_is_live(&now))
        cake__channel_drop(node, now.node_id); /* so that calls to it end at once, not at their time-outs */
    tell_change(node, is_known ? &before : NULL, &now);
    return true;
}

/* Gossip forgets a live member only if that member belongs to another cluster. */
static void tell_expelled(cake_node_t *node)
{
    for (size_t i = 0; i < node->told_count; i++) {
        cake__gossip_member_t member;
        cake_member_t *told = &node->told[i].member;
        if (!cake__member_is_live(told) || cake__gossip_find_member(node->gossip, told->node_id, &member))
            continue;
        told->status = CAKE_DEAD;
        node->change_count++;
        tell(node, CAKE_MEMBER_LEFT, told);
    }
}

static void forget_told(cake_node_t *node)
{
    size_t kept = 0;
    tell_expelled(node);
    for (size_t i = 0; i < node->told_count; i++) {
        cake__gossip_member_t member;
        if (cake__gossip_find_member(node->gossip, node->told[i].member.node_id, &member))
            node->told[kept++] = node->told[i];
        else
            cake__channel_drop(node, node->told[i].member.node_id);
    }
    node->told_count = kept;
}

static void free_stopped_watches(cake_node_t *node)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &node->watches)
    {
        cake__node_watch_t *watch = CAKE_CONTAINER_OF(link, cake__node_watch_t, link);
        if (watch->is_stopped) {
            cake__list_remove(&watch->link);
            cake__free(node->alloc, watch);
        }
    }
}

/* A watcher may publish keys, which is a step of the core. What changes by that is told in another round. */
void cake__tell_watchers(cake_node_t *node)
{
    if (node->is_duplicate)
        check_waits(node); /* no change will come that does it */
    if (!node->tell_again || node->is_telling || node->identity->is_reviewing)
        return;
    node->is_telling = true;
    while (node->tell_again) {
        node->tell_again = false;
        cake__gossip_member_t member;
        bool is_complete = true;
        for (uint32_t next_id = 0; cake__gossip_next_member(node->gossip, &next_id, &member);)
            is_complete &= tell_member(node, &member);
        forget_told(node);
        if (!is_complete)
            cake__timer_arm_ms(node->env, &node->retry_timer, CAKE__RETRY_TOLD_MS);
    }
    node->is_telling = false;
    free_stopped_watches(node);
    check_waits(node);
}

void cake__tell_again(void *arg)
{
    cake_node_t *node = arg;
    node->tell_again = true;
    cake__tell_watchers(node);
}

/* ---- watching, waiting, asking ----------------------------------------------------------------------------------- */

static void stop_watch(cake_watch_t *base)
{
    cake__node_watch_t *watch = CAKE_CONTAINER_OF(base, cake__node_watch_t, base);
    cake_node_t *node = watch->node;
    watch->is_stopped = true;
    if (node->is_telling)
        return;
    cake__list_remove(&watch->link);
    cake__free(node->alloc, watch);
}

static int stop_any_watch(void *arg)
{
    cake_watch_t *watch = arg;
    watch->stop(watch);
    return 0;
}

void cake_watch_stop(cake_watch_t *watch)
{
    if (watch != NULL)
        (void)cake__run_on_loop(watch->env, stop_any_watch, watch);
}

/* May be called by another watcher. is_telling keeps `told` as it is until the new watcher has heard of all members. */
static int add_watch(void *arg)
{
    cake__node_watch_t *watch = arg;
    cake_node_t *node = watch->node;
    bool was_telling = node->is_telling;
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    watch->first_change = node->change_count + 1;
    cake__list_push_back(&node->watches, &watch->link);
    node->is_telling = true;
    for (size_t i = 0; i < node->told_count && !watch->is_stopped; i++) {
        if (cake__member_is_live(&node->told[i].member))
            watch->fn(watch->arg, CAKE_MEMBER_JOINED, &node->told[i].member);
    }
    node->is_telling = was_telling;
    if (!was_telling) {
        free_stopped_watches(node);
        cake__tell_watchers(node);
    }
    return 0;
}

int cake_node_watch(cake_node_t *node, cake_membership_fn fn, void *arg, cake_watch_t **out)
{
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    int err = fn == NULL ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    cake__node_watch_t *watch = cake__calloc(node->alloc, 1, sizeof *watch);
    if (watch == NULL) {
        cake__node_release(node);
        return CAKE_ENOMEM;
    }
    *watch = (cake__node_watch_t){.base = {node->env, stop_watch}, .node = node, .fn = fn, .arg = arg};
    cake__list_init(&watch->link);
    *out = &watch->base; /* fn may end it at once */
    err = cake__run_on_loop(node->env, add_watch, watch);
    if (err != 0) {
        *out = NULL;
        cake__free(node->alloc, watch);
    }
    cake__node_release(node);
    return err;
}

/* One blocked cake_node_wait_for. */
typedef struct {
    cake__list_t link;
    cake_node_t *node;
    const uint16_t *ids;
    size_t count;
    uint64_t timeout_ms;
    cake_timer_t timer;
    cake_gate_t gate;
    int result;
} wait_t;

static void end_wait(wait_t *wait, int result)
{
    cake_env_t *env = wait->node->env;
    wait->result = result;
    cake__list_remove(&wait->link);
    env->ops->timer_cancel(env, &wait->timer);
    env->ops->gate_open(env, &wait->gate);
}

static bool are_all_there(const wait_t *wait)
{
    for (size_t i = 0; i < wait->count; i++) {
        const cake_member_t *member = cake__node_told(wait->node, wait->ids[i]);
        if (member == NULL || member->status != CAKE_ALIVE)
            return false;
    }
    return true;
}

/* A node that was refused as a duplicate is no member, and hears no news of the others. */
static void check_wait(wait_t *wait)
{
    if (wait->node->is_duplicate)
        end_wait(wait, CAKE_EDUPLICATE);
    else if (are_all_there(wait))
        end_wait(wait, 0);
}

static void check_waits(cake_node_t *node)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &node->waits)
    check_wait(CAKE_CONTAINER_OF(link, wait_t, link));
}

static void on_wait_timeout(void *arg)
{
    end_wait(arg, CAKE_ETIMEDOUT);
}

static int begin_wait(void *arg)
{
    wait_t *wait = arg;
    cake_node_t *node = wait->node;
    cake__list_push_back(&node->waits, &wait->link);
    cake__timer_arm_ms(node->env, &wait->timer, wait->timeout_ms);
    if (cake__node_is_stopping(node))
        end_wait(wait, CAKE_ECLOSED);
    else
        check_wait(wait);
    return 0;
}

int cake_node_wait_for(cake_node_t *node, const uint16_t *ids, size_t count, uint64_t timeout_ms)
{
    wait_t wait = {.node = node, .ids = ids, .count = count, .timeout_ms = timeout_ms};
    int err = ids == NULL && count > 0 ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    cake__list_init(&wait.link);
    wait.timer = CAKE_TIMER_INIT(on_wait_timeout, &wait);
    err = cake__run_and_wait(node->env, begin_wait, &wait, &wait.gate);
    cake__node_release(node);
    return err != 0 ? err : wait.result;
}

typedef struct {
    cake_node_t *node;
    cake_member_t *members;
    size_t count;
} members_request_t;

static int list_members(void *arg)
{
    members_request_t *request = arg;
    cake__gossip_member_t member;
    size_t count = 0;
    if (request->node->state >= CAKE__NODE_CLOSING)
        return CAKE_ECLOSED;
    for (uint32_t next_id = 0; cake__gossip_next_member(request->node->gossip, &next_id, &member);)
        count++;
    /* From the C library's heap, since cake_members_free is not given the node. */
    request->members = cake__calloc(&cake__libc_alloc, count, sizeof *request->members);
    if (request->members == NULL)
        return CAKE_ENOMEM;
    for (uint32_t next_id = 0; cake__gossip_next_member(request->node->gossip, &next_id, &member);)
        public_record(&member, &request->members[request->count++]);
    return 0;
}

int cake_node_members(cake_node_t *node, cake_member_t **members, size_t *count)
{
    members_request_t request = {.node = node};
    if (node == NULL || members == NULL || count == NULL)
        return CAKE_EINVAL;
    int err = cake__node_call(node, list_members, &request);
    *members = request.members;
    *count = request.count;
    return err;
}

/* For programs that were built for 0.1: without `version`. */
CAKE_API int cake__node_members_0_1(cake_node_t *node, cake_member_t **members, size_t *count)
    CAKE_SYMBOL("cake_node_members");

int cake__node_members_0_1(cake_node_t *node, cake_member_t **members, size_t *count)
{
    int err = cake_node_members(node, members, count);
    if (err == 0)
        cake__cut_elements(*members, *count, sizeof **members, offsetof(cake_member_t, version));
    return err;
}

void cake_members_free(cake_member_t *members)
{
    cake__free(&cake__libc_alloc, members);
}

/* ---- the end ----------------------------------------------------------------------------------------------------- */

void cake__waits_close(cake_node_t *node)
{
    while (!cake__list_is_empty(&node->waits))
        end_wait(CAKE_CONTAINER_OF(node->waits.next, wait_t, link), CAKE_ECLOSED);
}

void cake__watches_close(cake_node_t *node)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &node->watches)
    {
        cake__list_remove(link);
        cake__free(node->alloc, CAKE_CONTAINER_OF(link, cake__node_watch_t, link));
    }
}
