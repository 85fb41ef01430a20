/* seeds.c: looks up the seeds' names again and again, and logs why no seed answers.
 *
 * Gossip does not answer strangers, so nobody outside learns of the cluster. But if a node is refused, its operator
 * must be able to find out why. So both sides log it:
 *
 *      the node that is refused   asks one seed after another by a call, and logs the result    ask_why
 *      the node that refuses      logs whom it does not listen to, and why                      cake__stranger_heard */
#include <stdio.h>

#include "node/bootstrap.h"
#include "node/node.h"
#include "node/start.h"

#define RESOLVE_MS      400u /* The name of a seed that is not a member is looked up this often. */
#define ASK_FIRST_MS    3000u
#define ASK_AGAIN_MS    10000u
#define ASK_TIMEOUT_MS  2000u
#define SAY_AGAIN_NS    (60000 * CAKE_NS_PER_MS) /* until the same line about a seed is logged again */
#define STRANGER_NS     (10000 * CAKE_NS_PER_MS) /* least time between two lines about strangers */
#define SEALED_HEAD_LEN 4u

/* ---- names ------------------------------------------------------------------------------------------------------- */

int cake__seeds_copy(cake_node_t *node, const cake_node_config_t *config)
{
    if (config->seed_count > CAKE__NODE_SEEDS_MAX)
        return CAKE__REFUSE(node->log, CAKE_ETOOBIG, "seeds may have %u addresses, but seed_count is %zu",
                            CAKE__NODE_SEEDS_MAX, config->seed_count);
    if (config->seeds == NULL && config->seed_count > 0)
        return CAKE__REFUSE(node->log, CAKE_EINVAL, "seeds is NULL, but seed_count is %zu", config->seed_count);
    node->seeds = cake__calloc(node->alloc, config->seed_count, sizeof *node->seeds);
    if (node->seeds == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < config->seed_count; i++) {
        const char *colon = config->seeds[i] == NULL ? NULL : strrchr(config->seeds[i], ':');
        if (colon == NULL || colon == config->seeds[i] || colon[1] == '\0')
            return CAKE__REFUSE(node->log, CAKE_EPARSE, "seeds[%zu] \"%.200s\" must have the form HOST:PORT", i,
                                cake__shown(config->seeds[i]));
        node->seeds[i] = (cake__seed_t){.node = node, .text = cake__strdup(node->alloc, config->seeds[i])};
        if (node->seeds[i].text == NULL)
            return CAKE_ENOMEM;
        node->seed_count = i + 1;
    }
    return 0;
}

static void give_seeds(cake_node_t *node)
{
    cake_addr_t addrs[CAKE__NODE_SEEDS_MAX];
    size_t count = 0;
    /* First the first address of each seed, then the second ones: a name with many addresses leaves room for others. */
    for (size_t round = 0; round < CAKE__SEED_ADDRS_MAX; round++) {
        for (size_t i = 0; i < node->seed_count && count < CAKE__NODE_SEEDS_MAX; i++) {
            if (round < node->seeds[i].addr_count)
                addrs[count++] = node->seeds[i].addrs[round];
        }
    }
    cake__membership_seeds(node, addrs, count);
}

static bool are_same(const cake__seed_t *seed, const cake_addr_t *addrs, size_t count)
{
    bool are_equal = seed->addr_count == count;
    for (size_t i = 0; i < count && are_equal; i++)
        are_equal = cake_addr_equal(&seed->addrs[i], &addrs[i]);
    return are_equal;
}

static void on_seed_resolved(void *arg, int err, const cake_addr_t *addrs, size_t count)
{
    cake__seed_t *seed = arg;
    seed->resolve = NULL;
    if (err != 0 || count == 0) {
        if (!seed->is_missing)
            cake__log(seed->node->log, CAKE_LOG_WARN, "cannot resolve seed %s: %s; retrying", seed->text,
                      cake_strerror(err));
        seed->is_missing = true;
        return;
    }
    seed->is_missing = false;
    count = cake__min_u64(count, CAKE__SEED_ADDRS_MAX);
    if (are_same(seed, addrs, count))
        return;
    memcpy(seed->addrs, addrs, count * sizeof *addrs);
    seed->addr_count = count;
    give_seeds(seed->node);
}

/* A text that is no address at all would never be found, and nothing else would say why. */
static void look_up(cake__seed_t *seed)
{
    cake_node_t *node = seed->node;
    if (seed->resolve != NULL)
        return;
    int err = node->env->ops->resolve(node->env, seed->text, on_seed_resolved, seed, &seed->resolve);
    if (err == CAKE_EPARSE && !seed->is_missing)
        cake__log(node->log, CAKE_LOG_ERROR, "seed %s is not a valid address: use host:port or [ip]:port", seed->text);
    seed->is_missing |= err == CAKE_EPARSE;
}

/* Many machines resolve their own name to a loopback address. With our port that is this node, unless the cluster uses
 * loopback addresses itself. */
static bool is_own(const cake_node_t *node, const cake_addr_t *addr)
{
    bool is_ours = cake__addr_is_loopback(addr) && !cake__addr_is_loopback(&node->public_addr) &&
                   addr->port == node->listen_addr.port;
    return is_ours || cake_addr_equal(addr, &node->public_addr) || cake_addr_equal(addr, &node->listen_addr);
}

static bool is_of_a_member(const cake_node_t *node, const cake_addr_t *addr)
{
    char text[CAKE_ADDR_TEXT_MAX];
    cake_addr_format(addr, text);
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        if (cake__member_is_live(member) && strcmp(member->address, text) == 0)
            return true;
    }
    return is_own(node, addr);
}

static bool are_of_members(const cake_node_t *node, const cake__seed_t *seed, uint8_t family)
{
    size_t count = 0;
    for (size_t i = 0; i < seed->addr_count; i++) {
        if (seed->addrs[i].family != family)
            continue;
        if (!is_of_a_member(node, &seed->addrs[i]))
            return false;
        count++;
    }
    return count > 0;
}

/* A member has one address, but its name may also have one of the other IP version, which no member has. */
static bool is_member(const cake_node_t *node, const cake__seed_t *seed)
{
    return are_of_members(node, seed, 4) || are_of_members(node, seed, 6);
}

/* Names are looked up repeatedly, because a seed may come back at another address. A seed that is not a member may be
 * waiting to bootstrap at its new address, or may have just received its name, so its name is looked up more often. */
static void resolve_seeds(void *arg)
{
    cake_node_t *node = arg;
    const uint64_t now_ns = cake__now_ns(node->env);
    const bool are_all_due = now_ns - node->resolved_ns >= CAKE__SEED_RESOLVE_MS * CAKE_NS_PER_MS;
    bool has_names = false;
    for (size_t i = 0; i < node->seed_count; i++) {
        cake__seed_t *seed = &node->seeds[i];
        cake_addr_t addr;
        if (cake_addr_parse(seed->text, &addr) == 0) {
            seed->addrs[0] = addr;
            seed->addr_count = 1;
            continue;
        }
        has_names = true;
        if (are_all_due || !is_member(node, seed))
            look_up(seed);
    }
    if (are_all_due)
        node->resolved_ns = now_ns;
    if (has_names)
        cake__timer_arm_ms(node->env, &node->resolve_timer, RESOLVE_MS);
}

const char *cake__node_missing_seed(const cake_node_t *node)
{
    for (size_t i = 0; i < node->seed_count; i++) {
        if (!is_member(node, &node->seeds[i]))
            return node->seeds[i].text;
    }
    return NULL;
}

bool cake__node_depends_on_seed(const cake_node_t *node, const cake_addr_t *seed_addr)
{
    bool is_seed = false;
    for (size_t i = 0; i < node->seed_count; i++) {
        for (size_t k = 0; k < node->seeds[i].addr_count; k++) {
            const cake_addr_t *addr = &node->seeds[i].addrs[k];
            if (!is_own(node, addr) && is_of_a_member(node, addr))
                return false;
            is_seed |= cake_addr_equal(addr, seed_addr);
        }
    }
    return is_seed;
}

static bool is_named_earlier(const cake_node_t *node, size_t index, const cake_addr_t *addr)
{
    for (size_t i = 0; i < index; i++) {
        for (size_t k = 0; k < node->seeds[i].addr_count; k++) {
            if (cake_addr_equal(&node->seeds[i].addrs[k], addr))
                return true;
        }
    }
    return false;
}

size_t cake__node_count_seed_nodes(const cake_node_t *node)
{
    size_t count = 0;
    for (size_t i = 0; i < node->seed_count; i++) {
        const cake__seed_t *seed = &node->seeds[i];
        count += seed->addr_count == 0;
        for (size_t k = 0; k < seed->addr_count; k++) {
            const cake_addr_t *addr = &seed->addrs[k];
            count +=
                addr->family == node->public_addr.family && !is_own(node, addr) && !is_named_earlier(node, i, addr);
        }
    }
    return count;
}

bool cake__node_has_other_seeds(const cake_node_t *node)
{
    for (size_t i = 0; i < node->seed_count; i++) {
        cake_addr_t addr;
        bool is_self = cake__node_parse_addr(node->seeds[i].text, &addr) == 0 &&
                       (cake_addr_equal(&addr, &node->public_addr) || cake_addr_equal(&addr, &node->listen_addr));
        if (!is_self)
            return true;
    }
    return false;
}

/* ---- while no seed has answered ---------------------------------------------------------------------------------- */

static void say_why(cake_node_t *node, const char *text, const char *why)
{
    cake__refusal_t *refusal = &node->refusal;
    uint64_t now_ns = cake__now_ns(node->env);
    char said[sizeof refusal->said];
    snprintf(said, sizeof said, "%s: %s", text, why);
    if (strcmp(said, refusal->said) == 0 && now_ns - refusal->said_ns < SAY_AGAIN_NS)
        return;
    refusal->said_ns = now_ns;
    memcpy(refusal->said, said, sizeof said);
    cake__log(node->log, CAKE_LOG_WARN, "no seed has responded yet; seed %s", said);
}

static bool is_self(cake_node_t *node, cake_slice_t body)
{
    cake__gossip_who_t who;
    cake__gossip_member_t self;
    cake__gossip_self(node->gossip, &self);
    return cake__who_read(body, &who) && memcmp(who.nonce, self.who.nonce, sizeof who.nonce) == 0;
}

static bool has_joined(const cake_node_t *node)
{
    cake__gossip_counters_t counters;
    cake__gossip_counters(node->gossip, &counters);
    return counters.has_joined;
}

static void end_question(cake_node_t *node)
{
    cake_channel_t *channel = node->refusal.channel;
    node->refusal.channel = NULL; /* before closing, which may end the call and so come here again */
    if (channel != NULL)
        cake__channel_end(node, channel);
}

static void on_answer(cake_reply_t *reply, void *arg)
{
    cake_node_t *node = arg;
    cake__refusal_t *refusal = &node->refusal;
    int err = cake_reply_err(reply);
    bool is_over = node->state >= CAKE__NODE_LEAVING || has_joined(node);
    if (!is_over && err == 0 && !is_self(node, cake_reply_body(reply)))
        say_why(node, refusal->seed,
                "it responds over TCP but not to gossip: check that UDP is allowed to that port and that both nodes "
                "have the same cluster key");
    else if (!is_over && err != 0)
        say_why(node, refusal->seed, cake_reply_message(reply));
    cake_reply_free(reply);
    end_question(node);
}

/* The next address that is not ours; NULL: there is none. */
static const cake_addr_t *next_seed(cake_node_t *node)
{
    for (size_t i = 0; i < node->seed_count * CAKE__SEED_ADDRS_MAX; i++) {
        size_t at = node->refusal.next++ % (node->seed_count * CAKE__SEED_ADDRS_MAX);
        const cake__seed_t *seed = &node->seeds[at / CAKE__SEED_ADDRS_MAX];
        const cake_addr_t *addr = &seed->addrs[at % CAKE__SEED_ADDRS_MAX];
        if (at % CAKE__SEED_ADDRS_MAX < seed->addr_count && !is_own(node, addr))
            return addr;
    }
    return NULL;
}

static void ask_why(void *arg)
{
    cake_node_t *node = arg;
    cake__refusal_t *refusal = &node->refusal;
    cake_call_options_t options = CAKE_CALL_OPTIONS_INIT;
    options.timeout_ms = ASK_TIMEOUT_MS;
    if (has_joined(node))
        return;
    const cake_addr_t *addr = next_seed(node);
    cake__timer_arm_ms(node->env, &refusal->timer, ASK_AGAIN_MS);
    if (addr == NULL || refusal->channel != NULL)
        return;
    refusal->channel = cake__channel_make(node, addr, refusal->seed);
    if (refusal->channel == NULL)
        return;
    int err =
        cake_channel_call_async(refusal->channel, CAKE__GOSSIP_PING_PATH, NULL, 0, &options, on_answer, node, NULL);
    if (err != 0)
        end_question(node); /* no memory: the timer asks again */
}

/* ---- strangers --------------------------------------------------------------------------------------------------- */

static const char *why_strange(cake_node_t *node, cake_slice_t frame)
{
    uint8_t plain[CAKE__GOSSIP_DATAGRAM_MAX];
    const char *head = frame.data;
    bool has_keys = node->keys.count > 0, is_sealed = frame.len > SEALED_HEAD_LEN && memcmp(head, "DS", 2) == 0;
    if (has_keys && !is_sealed)
        return "its gossip is not encrypted, but this node has a cluster key";
    if (!has_keys && is_sealed)
        return "its gossip is encrypted with a cluster key, but this node has none";
    if (!has_keys)
        return "it belongs to another cluster";
    cake__gossip_sealer_t sealer = cake__node_sealer(&node->keys);
    cake_slice_t box = cake__slice(head + SEALED_HEAD_LEN, frame.len - SEALED_HEAD_LEN);
    bool is_open = frame.len <= sizeof plain && sealer.open(sealer.ctx, box, plain);
    return is_open ? "it belongs to another cluster that uses the same cluster key" : "it has another cluster key";
}

void cake__stranger_heard(cake_node_t *node, const cake_addr_t *from, cake_slice_t frame)
{
    cake__refusal_t *refusal = &node->refusal;
    uint64_t now_ns = cake__now_ns(node->env);
    char text[CAKE_ADDR_TEXT_MAX], more[64] = "";
    if (refusal->stranger_ns != 0 && now_ns - refusal->stranger_ns < STRANGER_NS) {
        refusal->strangers++;
        return;
    }
    if (refusal->strangers > 0)
        snprintf(more, sizeof more, " (%llu similar messages were not logged)", (unsigned long long)refusal->strangers);
    refusal->stranger_ns = now_ns;
    refusal->strangers = 0;
    cake_addr_format(from, text);
    cake__log(node->log, CAKE_LOG_WARN, "ignoring gossip from %s: %s%s", text, why_strange(node, frame), more);
}

/* ---- start and stop ---------------------------------------------------------------------------------------------- */

void cake__seeds_start(cake_node_t *node)
{
    node->resolve_timer = CAKE_TIMER_INIT(resolve_seeds, node);
    node->refusal.timer = CAKE_TIMER_INIT(ask_why, node);
    resolve_seeds(node);
    give_seeds(node);
    if (node->seed_count > 0)
        cake__timer_arm_ms(node->env, &node->refusal.timer, ASK_FIRST_MS);
}

void cake__seeds_close(cake_node_t *node)
{
    cake_env_t *env = node->env;
    env->ops->timer_cancel(env, &node->resolve_timer);
    env->ops->timer_cancel(env, &node->refusal.timer);
    for (size_t i = 0; i < node->seed_count; i++) {
        if (node->seeds[i].resolve != NULL)
            env->ops->resolve_cancel(node->seeds[i].resolve);
        node->seeds[i].resolve = NULL;
    }
    end_question(node);
}

void cake__seeds_free(cake_node_t *node)
{
    for (size_t i = 0; i < node->seed_count; i++)
        cake__free(node->alloc, node->seeds[i].text);
    cake__free(node->alloc, node->seeds);
}
