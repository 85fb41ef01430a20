/* identity.c keeps the node's identity, gossips it, and has each open storage backend record it. */
#include "node/identity_state.h"
#include "rpc/addressee.h"

#define RETRY_MS   200u   /* A failed write of the identity is repeated after this time. */
#define VISIT_MS   2000u  /* A stopped node asks the other cluster for its state this often. */
#define HEARSAY_MS 5000u  /* A node waits this long for the card of a UUID that it has heard. */
#define OPENING_MS 60000u /* A storage backend that has not been loaded after this time is no longer in use. */

bool cake__identity_is_enabled(const cake_node_t *node)
{
    return cake__version_understands(&node->version, CAKE__FEATURE_IDENTITY);
}

const cake__identity_t *cake__identity(const cake_node_t *node)
{
    return cake__uuid_is_set(&node->identity->identity.uuid) ? &node->identity->identity : NULL;
}

bool cake__identity_is_stopped(const cake_node_t *node)
{
    return atomic_load_explicit(&node->identity->is_stopped, memory_order_relaxed);
}

void *cake__holder_arg(cake_node_t *node, const cake__holder_t *holder)
{
    return holder->is_open ? cake__node_extension_arg(node, holder->ops->extension) : NULL;
}

void cake__identity_wake(cake_node_t *node)
{
    if (node->state < CAKE__NODE_CLOSING)
        cake__timer_arm_ms(node->env, &node->identity->timer, 0);
}

void cake__identity_card(const cake_node_t *node, cake__card_t *out)
{
    const cake__identity_state_t *state = node->identity;
    *out = (cake__card_t){.node_id = node->id, .addr = node->public_addr, .is_stored = true};
    out->identity = state->identity;
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++) {
        const cake__holder_t *holder = &state->holders[i];
        out->has_storage |= holder->ops != NULL;
        out->is_stored &= holder->ops == NULL || holder->saved_version == state->version;
    }
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

/* A stopped cluster admits no empty node, which would stop too. Version 0.3.0 cannot say whether it has missed a
 * recovery or belongs to the original of a restore, and both operations leave only nodes of later versions. */
void cake__identity_set_fence(cake_node_t *node, const cake__uuid_t *uuid)
{
    cake__identity_state_t *state = node->identity;
    char text[CAKE__UUID_TEXT_BYTES];
    cake__gossip_cluster_t cluster = {
        .is_enabled = true, .is_closed = cake__has_stopped(&state->identity), .refuses_old = state->identity.era > 0};
    memcpy(cluster.uuid, uuid->bytes, sizeof cluster.uuid);
    cake__gossip_set_cluster(node->gossip, &cluster);
    cake__uuid_format(uuid, text);
    cake__rpc_fence_set(&state->fence, cake__uuid_is_set(uuid) ? text : NULL);
    state->fenced = *uuid;
    state->fenced_ns = cake__now_ns(node->env);
    cake__identity_wake(node);
}

static uint8_t loaded_backends(const cake__identity_state_t *state)
{
    uint8_t backends = 0;
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++)
        backends |= (uint8_t)((state->holders[i].ops != NULL) << i);
    return backends;
}

static void changed(cake_node_t *node)
{
    cake__identity_state_t *state = node->identity;
    state->identity.backends |= loaded_backends(state);
    state->version++;
    state->must_disconnect |=
        cake__uuid_is_set(&state->fenced) && !cake__uuid_equal(&state->fenced, &state->identity.uuid);
    atomic_store(&state->is_stopped, cake__has_stopped(&state->identity));
    cake__identity_set_fence(node, &state->identity.uuid);
}

static bool is_same_cluster(const cake_node_t *node, const cake__identity_t *next)
{
    const cake__identity_t *own = &node->identity->identity;
    return cake__uuid_equal(&own->family, &next->family) || cake__identity_precedes(own, next, node->id);
}

/* The members whose cards have not arrived yet may belong to the cluster that the node has only heard of. */
static void replace(cake_node_t *node, const cake__identity_t *identity)
{
    cake__identity_state_t *state = node->identity;
    state->must_forget_all |= cake__uuid_is_set(&state->fenced) && !cake__uuid_equal(&state->fenced, &identity->uuid) &&
                              !is_same_cluster(node, identity);
    state->identity = *identity;
    changed(node);
}

void cake__identity_take(cake_node_t *node, const cake__identity_t *identity)
{
    const cake__identity_t *own = &node->identity->identity;
    cake__identity_t taken = *identity;
    taken.abandoned = own->abandoned;
    taken.backends = own->backends;
    taken.has_writes |= own->has_writes && is_same_cluster(node, identity);
    replace(node, &taken);
}

bool cake__identity_is_unknown(const cake_node_t *node)
{
    return cake__identity_is_enabled(node) && cake__identity(node) == NULL &&
           !cake__uuid_is_set(&node->identity->fenced);
}

bool cake__identity_propose(cake_node_t *node, const cake__uuid_t *uuid)
{
    cake__identity_state_t *state = node->identity;
    if (!cake__identity_is_enabled(node) || cake__identity(node) != NULL)
        return true;
    if (cake__uuid_is_set(&state->fenced) && !cake__uuid_equal(&state->fenced, uuid))
        return false;
    cake__identity_init(&state->identity, uuid);
    changed(node);
    return true;
}

void cake__identity_note_set(cake_node_t *node, const cake__uuid_t *implied)
{
    cake__identity_t *identity = &node->identity->identity;
    const bool is_alias =
        !cake__uuid_equal(implied, &identity->uuid) && !cake__uuid_equal(implied, &identity->abandoned);
    const cake__uuid_t alias = is_alias ? *implied : (cake__uuid_t){{0}};
    if (cake__identity(node) == NULL || identity->era > 0 || cake__uuid_equal(&alias, &identity->alias))
        return;
    identity->alias = alias;
    changed(node);
}

void cake__identity_note_arrivals(cake_node_t *node, const cake__identity_t *same)
{
    if (cake__identity_merge_arrivals(&node->identity->identity, same))
        changed(node);
}

static void log_stop(cake_node_t *node)
{
    cake__conflict_t conflict;
    if (cake__identity_is_stopped(node) && cake__identity_conflict(node, &conflict))
        cake__log(node->log, CAKE_LOG_ERROR, "%s: %s", conflict.cause, conflict.remedy);
}

void cake__identity_stop(cake_node_t *node, cake__ruling_t verdict, const cake__rival_t *rival)
{
    cake__identity_t *identity = &node->identity->identity;
    if (cake__has_stopped(identity))
        return;
    identity->stop = verdict;
    identity->rival = *rival;
    changed(node);
    log_stop(node);
}

int cake__identity_supersede(cake_node_t *node, const uint16_t *survivors, size_t count)
{
    cake__identity_state_t *state = node->identity;
    cake__identity_t *identity = &state->identity;
    cake__conflict_t conflict;
    if (!cake__identity_is_enabled(node) || (survivors == NULL && count > 0))
        return CAKE_EINVAL;
    if (count >= CAKE__SURVIVORS_MAX)
        return CAKE_ETOOBIG;
    if (cake__identity_conflict(node, &conflict) && conflict.is_stopped && conflict.has_majority)
        return CAKE_ECONFLICT;
    const cake__uuid_t uuid = cake__uuid_make(cake__wall_ms(node->env), cake__draw_u64(node->env));
    if (cake__identity(node) == NULL)
        cake__identity_init(identity, &uuid);
    if (cake__has_stopped(identity) && !cake__uuid_equal(&identity->rival.family, &identity->family))
        identity->overruled = identity->rival.family;
    identity->era = (uint32_t)cake__max_u64(identity->era, identity->rival.era) + 1;
    identity->uuid = uuid;
    identity->is_derived = false;
    identity->has_writes = true;
    identity->stop = CAKE__MEET_SAME;
    identity->rival = (cake__rival_t){0};
    identity->survivors[0] = node->id;
    identity->survivor_count = 1;
    memset(identity->arrived, 0, sizeof identity->arrived);
    for (size_t i = 0; i < count; i++) {
        if (survivors[i] != node->id)
            identity->survivors[identity->survivor_count++] = survivors[i];
    }
    state->met_ns = 0;
    changed(node);
    return 0;
}

/* ---- Storage backends -------------------------------------------------------------------------------------------- */

uint64_t cake__identity_version(const cake_node_t *node)
{
    return node->identity->version;
}

uint64_t cake__identity_snapshot(const cake_node_t *node, cake__buf_t *out)
{
    cake__identity_encode(&node->identity->identity, out);
    return node->identity->version;
}

void cake__identity_saved(cake_node_t *node, cake__holder_kind_t kind, uint64_t version, int err)
{
    cake__holder_t *holder = &node->identity->holders[kind];
    if (!holder->is_saving)
        return;
    holder->is_saving = false;
    if (err == 0)
        holder->saved_version = version;
    else
        holder->retry_ns = cake__deadline_ns(node->env, RETRY_MS);
    cake__identity_wake(node);
}

/* Returns whether the holder has to be tried again. */
static bool update_holder(cake_node_t *node, cake__holder_t *holder)
{
    void *arg = cake__holder_arg(node, holder);
    if (arg == NULL || holder->saved_version == node->identity->version)
        return false;
    if (holder->must_abandon && holder->ops->abandon != NULL && holder->ops->abandon(arg) != 0)
        return true;
    holder->must_abandon = false;
    if (holder->is_saving || cake__now_ns(node->env) < holder->retry_ns)
        return !holder->is_saving;
    holder->is_saving = true;
    if (holder->ops->save(arg) == 0)
        return false;
    holder->is_saving = false;
    return true;
}

/* The write of the identity starts immediately, so that a backend has it before the client's data. */
void cake__identity_note_write(cake_node_t *node)
{
    cake__identity_state_t *state = node->identity;
    if (cake__identity(node) == NULL || state->identity.has_writes)
        return;
    state->identity.has_writes = true;
    changed(node);
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++) {
        state->holders[i].is_saving = false;
        (void)update_holder(node, &state->holders[i]);
    }
}

/* A crash can leave a client's first write in one backend, before the other backends have recorded that it exists. */
static bool may_hide_write(cake_node_t *node)
{
    const cake__identity_state_t *state = node->identity;
    const bool is_opening = cake__now_ns(node->env) - state->loaded_ns < OPENING_MS * CAKE_NS_PER_MS;
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++) {
        const cake__holder_t *holder = &state->holders[i];
        void *arg = cake__holder_arg(node, holder);
        if (holder->ops == NULL && is_opening && (state->identity.backends >> i & 1) != 0)
            return true;
        if (arg != NULL && holder->ops->is_writing != NULL && holder->ops->is_writing(arg))
            return true;
    }
    return false;
}

void cake__identity_adopt(cake_node_t *node, const cake__card_t *other)
{
    cake__identity_state_t *state = node->identity;
    char own_text[CAKE__UUID_TEXT_BYTES], other_text[CAKE__UUID_TEXT_BYTES];
    cake__card_t own;
    cake__identity_card(node, &own);
    if (!own.is_stored || may_hide_write(node))
        return;
    cake__uuid_format(&own.identity.uuid, own_text);
    cake__uuid_format(&other->identity.uuid, other_text);
    cake__log(node->log, CAKE_LOG_WARN,
              "this node leaves cluster %s, in which no client has written to registers or groups, and joins cluster "
              "%s of node %u; the documents of both clusters are merged",
              own_text, other_text, other->node_id);
    state->identity.abandoned = state->identity.family;
    cake__identity_take(node, &other->identity);
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++) {
        state->holders[i].must_abandon = state->holders[i].ops != NULL;
        (void)update_holder(node, &state->holders[i]);
    }
}

static void publish(cake_node_t *node)
{
    cake__card_t card;
    cake__buf_t bytes;
    cake__buf_init(&bytes, node->alloc);
    cake__identity_card(node, &card);
    cake__card_encode(&card, &bytes);
    const int err = bytes.err != 0
                        ? bytes.err
                        : cake__membership_set_key(node, cake__slice_str(CAKE__IDENTITY_KEY), cake__buf_slice(&bytes));
    if (bytes.err != 0 || err == CAKE_ENOMEM)
        cake__timer_arm_ms(node->env, &node->identity->timer, RETRY_MS);
    else if (err == CAKE_ENOSPC)
        cake__log(node->log, CAKE_LOG_ERROR,
                  "the node cannot publish the UUID of its cluster, because it has used all %u gossip keys; publish "
                  "fewer names, and restart the node",
                  CAKE__GOSSIP_KEYS_MAX);
    cake__buf_free(&bytes);
}

typedef struct {
    cake_node_t *node;
    const cake__holder_ops_t *ops;
    const cake__identity_t *stored;
    bool has_writes;
} load_t;

static int refuse_mixture(const load_t *load, const cake__holder_t *other)
{
    char stored_text[CAKE__UUID_TEXT_BYTES], own_text[CAKE__UUID_TEXT_BYTES];
    cake__uuid_format(&load->stored->uuid, stored_text);
    cake__uuid_format(&load->node->identity->identity.uuid, own_text);
    cake__log(load->node->log, CAKE_LOG_ERROR,
              "the %s belongs to cluster %s, but this node's %s belongs to cluster %s: give the node the data of only "
              "one cluster, or start it empty",
              load->ops->name, stored_text, other->ops->name, own_text);
    return CAKE_ECONFLICT;
}

/* The store may have heard of a write on another node, but only the other backends can hold one. */
static bool may_abandon(const cake__identity_state_t *state)
{
    return !state->identity.has_writes || loaded_backends(state) == 1u << CAKE__HOLDER_STORE;
}

static void replace_alias(cake_node_t *node, const cake__identity_t *stored)
{
    cake__identity_t known = *stored;
    known.alias = node->identity->identity.uuid;
    cake__identity_take(node, &known);
}

/* The backends are written one by one, so a crash can leave them one recovery, one adoption or one alias apart. */
static int reconcile(const load_t *load, const cake__holder_t *other, bool *must_abandon)
{
    cake_node_t *node = load->node;
    cake__identity_state_t *state = node->identity;
    const cake__identity_t *own = &state->identity, *stored = load->stored;
    if (cake__uuid_equal(&own->uuid, &stored->uuid)) {
        if (cake__has_stopped(stored))
            cake__identity_stop(node, stored->stop, &stored->rival);
        if (!cake__uuid_is_set(&own->abandoned))
            state->identity.abandoned = stored->abandoned;
        state->identity.is_derived &= stored->is_derived;
    } else if (cake__identity_precedes(own, stored, node->id)) {
        replace(node, stored);
    } else if (cake__uuid_equal(&own->abandoned, &stored->family) && !stored->has_writes && !load->has_writes) {
        *must_abandon = true;
    } else if (cake__uuid_equal(&stored->abandoned, &own->family) && may_abandon(state)) {
        replace(node, stored);
        for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++)
            state->holders[i].must_abandon = state->holders[i].ops != NULL;
    } else if (cake__identity_may_be_alias(stored, own)) {
        cake__identity_note_set(node, &stored->uuid);
    } else if (cake__identity_may_be_alias(own, stored)) {
        replace_alias(node, stored);
    } else if (!cake__identity_precedes(stored, own, node->id)) {
        return refuse_mixture(load, other);
    }
    state->identity.backends |= stored->backends;
    return 0;
}

/* Gossip starts before any storage is open, so the node may already follow a cluster. The disk takes precedence. */
static void load_first(cake_node_t *node, const cake__identity_t *stored)
{
    const cake__identity_t followed = node->identity->identity;
    replace(node, stored);
    log_stop(node);
    if (cake__identity_follows(stored, &followed, node->id))
        cake__identity_take(node, &followed);
}

static int load_on_loop(void *arg)
{
    const load_t *load = arg;
    cake_node_t *node = load->node;
    cake__identity_state_t *state = node->identity;
    cake__holder_t *holder = &state->holders[load->ops->kind], *other = NULL;
    bool must_abandon = false;
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    if (holder->is_open) /* Adding the extension will fail. */
        return 0;
    for (size_t i = 0; i < CAKE__HOLDER_KINDS && other == NULL; i++)
        other = i != load->ops->kind && state->holders[i].ops != NULL ? &state->holders[i] : NULL;
    if (load->stored != NULL && (other == NULL || cake__identity(node) == NULL))
        load_first(node, load->stored);
    else if (load->stored != NULL && reconcile(load, other, &must_abandon) != 0)
        return CAKE_ECONFLICT;
    *holder = (cake__holder_t){.ops = load->ops, .must_abandon = must_abandon};
    state->loaded_ns = cake__now_ns(node->env);
    if (load->has_writes || (load->stored != NULL && load->stored->has_writes))
        cake__identity_note_write(node);
    if (cake__identity(node) == NULL)
        return 0;
    if ((loaded_backends(state) & ~state->identity.backends) != 0)
        changed(node);
    cake__meeting_review(node);
    publish(node);
    return 0;
}

int cake__identity_load(cake_node_t *node, const cake__holder_ops_t *ops, const cake__identity_t *stored,
                        bool has_writes)
{
    load_t load = {.node = node, .ops = ops, .stored = stored, .has_writes = has_writes};
    return cake__identity_is_enabled(node) ? cake__node_call(node, load_on_loop, &load) : 0;
}

typedef struct {
    cake_node_t *node;
    cake__holder_kind_t kind;
} unload_t;

static int unload_on_loop(void *arg)
{
    const unload_t *unload = arg;
    cake__holder_t *holder = &unload->node->identity->holders[unload->kind];
    if (holder->ops != NULL && !holder->is_open)
        cake__identity_on_extension(unload->node, holder->ops->extension, false);
    return 0;
}

void cake__identity_unload(cake_node_t *node, cake__holder_kind_t kind)
{
    (void)cake__node_call(node, unload_on_loop, &(unload_t){node, kind});
}

/* The first write of a new extension is the identity, so its data never reaches an empty disk without one. */
void cake__identity_on_extension(cake_node_t *node, const char *name, bool is_open)
{
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++) {
        cake__holder_t *holder = &node->identity->holders[i];
        if (holder->ops == NULL || strcmp(holder->ops->extension, name) != 0)
            continue;
        holder->is_open = is_open;
        if (is_open)
            (void)update_holder(node, holder);
        else
            *holder = (cake__holder_t){0};
        cake__identity_wake(node);
    }
}

/* ---- The timer --------------------------------------------------------------------------------------------------- */

static void expire_hearsay(cake_node_t *node)
{
    cake__identity_state_t *state = node->identity;
    const uint64_t end_ns = state->fenced_ns + HEARSAY_MS * CAKE_NS_PER_MS;
    if (!cake__uuid_is_set(&state->fenced))
        return;
    if (cake__now_ns(node->env) < end_ns)
        node->env->ops->timer_arm(node->env, &state->timer, end_ns);
    else
        cake__identity_set_fence(node, &state->identity.uuid);
}

/* A node that has not loaded a backend yet may still find an earlier UUID on the disk that has survived. */
static void note_own_arrival(cake_node_t *node)
{
    cake__card_t card;
    cake__identity_card(node, &card);
    if (card.has_storage && card.is_stored && cake__identity_add_arrival(&node->identity->identity, node->id))
        changed(node);
}

static void on_timer(void *arg)
{
    cake_node_t *node = arg;
    cake__identity_state_t *state = node->identity;
    cake__meeting_review(node);
    if (cake__identity(node) == NULL) {
        expire_hearsay(node);
        return;
    }
    if (state->must_disconnect) {
        state->must_disconnect = false;
        cake__channels_reset(node);
        cake__rpc_server_disconnect(node->server);
    }
    bool must_retry = false;
    note_own_arrival(node);
    for (size_t i = 0; i < CAKE__HOLDER_KINDS; i++)
        must_retry |= update_holder(node, &state->holders[i]);
    if (cake__has_stopped(&state->identity) && cake__now_ns(node->env) >= state->next_visit_ns) {
        state->next_visit_ns = cake__deadline_ns(node->env, VISIT_MS);
        cake__meeting_begin(node, state->identity.rival.node_id, &state->identity.rival.addr);
    }
    publish(node);
    if (node->state < CAKE__NODE_CLOSING && !state->timer.is_armed &&
        (must_retry || cake__has_stopped(&state->identity)))
        cake__timer_arm_ms(node->env, &state->timer, must_retry ? RETRY_MS : VISIT_MS);
}

int cake__identity_create(cake_node_t *node)
{
    cake__identity_state_t *state = node->identity = cake__calloc(node->alloc, 1, sizeof *state);
    if (state == NULL)
        return CAKE_ENOMEM;
    state->timer = CAKE_TIMER_INIT(on_timer, node);
    state->fence = (cake__rpc_fence_t){.admits = cake__meeting_admit_call, .arg = node};
    return 0;
}

void cake__identity_start(cake_node_t *node)
{
    if (!cake__identity_is_enabled(node))
        return;
    cake__gossip_set_cluster(node->gossip, &(cake__gossip_cluster_t){.is_enabled = true});
    cake__rpc_server_set_fence(node->server, &node->identity->fence);
    cake__rpc_server_set_node(node->server, node->id);
}

void cake__identity_close(cake_node_t *node)
{
    if (node->identity != NULL)
        node->env->ops->timer_cancel(node->env, &node->identity->timer);
}

/* ---- The public interface ---------------------------------------------------------------------------------------- */

typedef struct {
    const cake_node_t *node;
    char *text;
} uuid_request_t;

static int read_uuid(void *arg)
{
    const uuid_request_t *request = arg;
    const cake__identity_t *identity = cake__identity(request->node);
    if (identity == NULL)
        return CAKE_ENOTFOUND;
    cake__uuid_format(&identity->uuid, request->text);
    return 0;
}

int cake_node_cluster_uuid(cake_node_t *node, char text[CAKE_UUID_TEXT_MAX])
{
    _Static_assert(CAKE_UUID_TEXT_MAX == CAKE__UUID_TEXT_BYTES, "the buffer holds a UUID");
    if (text == NULL)
        return CAKE_EINVAL;
    text[0] = '\0';
    return cake__node_call(node, read_uuid, &(uuid_request_t){node, text});
}
