/* config_replica.c implements config_replica.h. Nodes compare their copies with one call:
 *
 *      request     the caller's revision u64 | the caller's copy, if the receiver may lack it
 *      reply       the receiver's revision u64 | its confirmed revision u64 | its copy, if newer */
#include "cluster/config_replica.h"

#include "register/registers.h"
#include "store/frontend.h"

#define POLL_MS      5000u /* A node reads the register this often. */
#define CONFIRM_MS   2u    /* The pause between two requests for a confirmation begins here, and doubles. */
#define CALL_MS      1000u
#define FETCH_MS     5000u
#define NODE_ID_BITS 16

typedef struct {
    cake__list_t link;
    cake__config_replica_t *replica;
    uint16_t node_id;
    bool is_called;
    uint64_t asked;     /* This node had this revision when it last called the peer. */
    uint64_t revision;  /* The peer's last reply had this revision. */
    uint64_t confirmed; /* The peer has confirmed this revision, or keeps no copy. */
    uint64_t pause_ms;
    uint64_t next_call_ns;
} peer_t;

/* ---- Lifetime of callbacks --------------------------------------------------------------------------------------- */

static void release(void *arg)
{
    cake__config_replica_t *replica = arg;
    CAKE_ASSERT(replica->holds > 0);
    if (--replica->holds > 0)
        return;
    while (!cake__list_is_empty(&replica->peers))
        cake__free(replica->alloc, CAKE_CONTAINER_OF(cake__list_pop_front(&replica->peers), peer_t, link));
    replica->kind->destroy(replica);
}

/* All work starts in on_timer, so no callback runs inside another one. */
static void wake(cake__config_replica_t *replica)
{
    if (!replica->is_closed)
        cake__timer_arm_ms(replica->env, &replica->timer, 0);
}

void cake__config_end_callback(cake__config_replica_t *replica)
{
    wake(replica);
    release(replica);
}

/* ---- This node's copy -------------------------------------------------------------------------------------------- */

static uint64_t own_revision(const cake__config_replica_t *replica)
{
    return cake__config_revision(replica->bytes);
}

static int adopt(cake__config_replica_t *replica, cake_slice_t bytes)
{
    if (bytes.len == 0 || replica->is_closed)
        return 0;
    if (cake__config_revision(bytes) <= own_revision(replica))
        return cake__config_revision(bytes) == 0 ? CAKE_EPARSE : 0;
    const int err = replica->kind->adopt(replica, bytes);
    if (err == 0)
        wake(replica);
    return err;
}

static void publish_revision(cake__config_replica_t *replica)
{
    const uint64_t revision = own_revision(replica);
    uint8_t value[8];
    cake__store_le(value, revision, sizeof value);
    if (replica->published < revision &&
        cake_node_publish(replica->store->node, replica->kind->name, value, sizeof value) == 0)
        replica->published = revision;
}

void cake__config_confirm(cake__config_replica_t *replica, uint64_t revision)
{
    CAKE_ASSERT(revision <= own_revision(replica));
    replica->confirmed = revision;
    wake(replica);
}

/* ---- Peers ------------------------------------------------------------------------------------------------------- */

static uint64_t published_by(const cake__config_replica_t *replica, uint16_t node_id)
{
    uint8_t value[8];
    size_t len = sizeof value;
    const int err = cake_node_published(replica->store->node, node_id, replica->kind->name, value, &len);
    return err == 0 && len == sizeof value ? cake__load_le(value, sizeof value) : 0;
}

bool cake__config_is_lagging(const cake__config_replica_t *replica)
{
    for (cake__peer_view_t view = {0}; cake__store_next_peer(replica->store, &view);) {
        if (view.is_up && published_by(replica, view.node_id) > own_revision(replica))
            return true;
    }
    return false;
}

static peer_t *find_peer(const cake__config_replica_t *replica, uint16_t node_id)
{
    for (cake__list_t *link = replica->peers.next; link != &replica->peers; link = link->next) {
        if (CAKE_CONTAINER_OF(link, peer_t, link)->node_id == node_id)
            return CAKE_CONTAINER_OF(link, peer_t, link);
    }
    return NULL;
}

/* Returns NULL if there is no memory. */
static peer_t *get_peer(cake__config_replica_t *replica, uint16_t node_id)
{
    peer_t *peer = find_peer(replica, node_id);
    if (peer != NULL || (peer = cake__malloc(replica->alloc, sizeof *peer)) == NULL)
        return peer;
    *peer = (peer_t){.replica = replica, .node_id = node_id};
    cake__list_init(&peer->link);
    cake__list_push_back(&replica->peers, &peer->link);
    return peer;
}

static cake_slice_t rest_of(const cake__reader_t *reader)
{
    return cake__slice(reader->at, cake__reader_left(reader));
}

static void on_peer_reply(cake_reply_t *reply, void *arg)
{
    peer_t *peer = arg;
    cake__config_replica_t *replica = peer->replica;
    const int err = cake_reply_err(reply);
    cake__reader_t reader = cake__reader(cake_reply_body(reply).data, cake_reply_body(reply).len);
    const uint64_t revision = cake__get_u64(&reader), confirmed = cake__get_u64(&reader);
    if (err == CAKE_EUNAVAILABLE) {
        peer->confirmed = peer->asked;
    } else if (err == 0 && reader.err == 0) {
        peer->revision = revision;
        peer->confirmed = confirmed;
        (void)adopt(replica, rest_of(&reader));
    }
    cake_reply_free(reply);
    peer->is_called = false;
    peer->pause_ms = cake__min_u64(peer->pause_ms == 0 ? CONFIRM_MS : 2 * peer->pause_ms, CAKE__CONFIG_RETRY_MS);
    peer->next_call_ns = cake__deadline_ns(replica->env, peer->pause_ms);
    cake__config_end_callback(replica);
}

static void call_peer(peer_t *peer)
{
    cake__config_replica_t *replica = peer->replica;
    const uint64_t revision = own_revision(replica);
    uint8_t head[8];
    cake__store_le(head, revision, sizeof head);
    const bool sends_copy = peer->revision < revision;
    const cake_slice_t parts[] = {cake__slice(head, sizeof head), sends_copy ? replica->bytes : cake__slice("", 0)};
    peer->is_called = cake__store_call_path(replica->store, peer->node_id, replica->kind->path, parts,
                                            sends_copy ? 2 : 1, CALL_MS, on_peer_reply, peer, NULL) == 0;
    peer->asked = revision;
    replica->holds += peer->is_called;
}

/* Calls the live peers that have a newer copy, or have not confirmed a revision. Returns when to try again. */
static uint64_t call_peers(cake__config_replica_t *replica, uint64_t to_confirm)
{
    const uint64_t now_ns = cake__now_ns(replica->env), revision = own_revision(replica);
    uint64_t next_ns = UINT64_MAX;
    for (cake__peer_view_t view = {0}; cake__store_next_peer(replica->store, &view);) {
        const bool is_ahead = view.is_up && published_by(replica, view.node_id) > revision;
        peer_t *peer = is_ahead || (view.is_up && to_confirm > 0) ? get_peer(replica, view.node_id) : NULL;
        if (peer == NULL || peer->is_called || (!is_ahead && peer->confirmed >= to_confirm))
            continue;
        if (peer->asked != revision)
            peer->pause_ms = peer->next_call_ns = 0;
        if (now_ns >= peer->next_call_ns)
            call_peer(peer);
        else
            next_ns = cake__min_u64(next_ns, peer->next_call_ns);
    }
    return next_ns;
}

static void serve_sync(cake_rpc_call_t *call, void *arg)
{
    cake__config_replica_t *replica = arg;
    cake__reader_t reader = cake__reader(cake_rpc_body(call).data, cake_rpc_body(call).len);
    const uint64_t theirs = cake__get_u64(&reader);
    const int err = reader.err != 0 ? reader.err : adopt(replica, rest_of(&reader));
    cake__buf_t reply = {.alloc = replica->alloc};
    cake__put_u64(&reply, own_revision(replica));
    cake__put_u64(&reply, replica->confirmed);
    if (theirs < own_revision(replica))
        cake__put_bytes(&reply, replica->bytes.data, replica->bytes.len);
    if (err != 0 || reply.err != 0)
        (void)cake_rpc_fail(call, err != 0 ? err : reply.err, NULL);
    else
        (void)cake_rpc_reply(call, reply.data, reply.len);
    cake__buf_free(&reply);
}

/* Returns the ID of a live node that has not confirmed the revision, or -1. */
static int find_unconfirmed(const cake__config_replica_t *replica, uint64_t revision)
{
    if (replica->confirmed < revision)
        return cake_node_id(replica->store->node);
    for (cake__peer_view_t view = {0}; revision > 0 && cake__store_next_peer(replica->store, &view);) {
        const peer_t *peer = find_peer(replica, view.node_id);
        if (view.is_up && (peer == NULL || peer->confirmed < revision))
            return view.node_id;
    }
    return -1;
}

int cake__config_fetch(const cake__config_kind_t *kind, cake_channel_t *channel, cake__buf_t *out)
{
    const uint8_t no_revision[8] = {0};
    const cake_call_options_t options = {sizeof options, .timeout_ms = FETCH_MS};
    cake_reply_t *reply;
    const int err = cake_channel_call(channel, kind->path, no_revision, sizeof no_revision, &options, &reply);
    if (err != 0)
        return err;
    cake__reader_t reader = cake__reader(cake_reply_body(reply).data, cake_reply_body(reply).len);
    (void)cake__get_u64(&reader);
    (void)cake__get_u64(&reader);
    if (reader.err == 0)
        cake__put_bytes(out, reader.at, cake__reader_left(&reader));
    cake_reply_free(reply);
    return reader.err != 0 ? reader.err : out->err;
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static void finish(cake__config_replica_t *replica, cake__config_change_t *change, int err)
{
    change->is_committed = change->stage == CAKE__CONFIG_SPREADING;
    change->stage = CAKE__CONFIG_DONE;
    cake__buf_free(&change->proposal);
    cake__list_remove(&change->link);
    replica->change_count--;
    replica->kind->finish(change, err);
}

static int call_register(cake__config_replica_t *replica, cake_register_request_t request,
                         cake__config_change_t *change, cake_register_fn done)
{
    cake_registers_t *registers = cake__node_extension_arg(replica->store->node, CAKE__REGISTERS);
    const cake__register_extras_t extras = {.ends_with_rescue = change != NULL, .is_private = true};
    request.size = sizeof request;
    request.keyspace = replica->kind->keyspace;
    request.key = cake_key_str(replica->kind->key);
    const int err =
        registers == NULL ? CAKE_EUNAVAILABLE : cake__register_start(registers, &request, extras, done, replica);
    replica->is_register_called = err == 0;
    replica->active = err == 0 ? change : NULL;
    replica->holds += err == 0;
    return err;
}

static cake__config_change_t *end_register_call(cake__config_replica_t *replica)
{
    cake__config_change_t *change = replica->active;
    replica->is_register_called = false;
    replica->active = NULL;
    return change;
}

/* If this node cannot adopt its own write, the next read of the register brings it. */
static void on_written(const cake_register_result_t *result, void *arg)
{
    cake__config_replica_t *replica = arg;
    cake__config_change_t *change = end_register_call(replica);
    cake_doc_free(result->doc);
    if (result->err == CAKE_EUNCERTAIN || (result->err == 0 && adopt(replica, cake__buf_slice(&change->proposal)) != 0))
        replica->next_poll_ns = 0;
    cake__buf_free(&change->proposal);
    change->stage = result->err == 0 ? CAKE__CONFIG_SPREADING : CAKE__CONFIG_QUEUED;
    if (result->err != 0 && result->err != CAKE_ECONFLICT)
        finish(replica, change, result->err);
    else if (replica->is_closed)
        finish(replica, change, result->err == 0 ? CAKE_EUNCERTAIN : CAKE_ECLOSED);
    cake__config_end_callback(replica);
}

static cake_register_request_t put_request(uint64_t version, cake_slice_t bytes)
{
    return (cake_register_request_t){
        .verb = CAKE_REGISTER_PUT, .condition = CAKE_REGISTER_IF_VERSION, .expected = version, .value = bytes};
}

/* The register had this version, and this node's copy is at least as new as the register's. */
static void propose(cake__config_replica_t *replica, cake__config_change_t *change, uint64_t version)
{
    const uint64_t now_ms = cake__wall_ms(replica->env), base = own_revision(replica);
    change->stage = CAKE__CONFIG_WRITING;
    change->revision =
        cake__max_u64((base >> NODE_ID_BITS) + 1, now_ms) << NODE_ID_BITS | cake_node_id(replica->store->node);
    change->proposal = (cake__buf_t){.alloc = replica->alloc};
    int err = replica->kind->edit(change, &change->proposal);
    const cake_register_request_t request = put_request(version, cake__buf_slice(&change->proposal));
    if (err == 0 && request.value.len == 0) {
        change->stage = CAKE__CONFIG_SPREADING; /* An earlier attempt of the client may not have reached every node. */
        change->revision = base;
    } else if (err == 0) {
        CAKE_ASSERT(cake__config_revision(request.value) == change->revision);
        err = call_register(replica, request, change, on_written);
    }
    if (err != 0)
        finish(replica, change, err);
}

/* After a failure, the next read of the register leads to another attempt. */
static void on_written_back(const cake_register_result_t *result, void *replica)
{
    (void)end_register_call(replica);
    cake_doc_free(result->doc);
    cake__config_end_callback(replica);
}

static void on_read(const cake_register_result_t *result, void *arg)
{
    cake__config_replica_t *replica = arg;
    cake__config_change_t *change = end_register_call(replica);
    const uint64_t version = result->doc == NULL ? 0 : result->version;
    const uint64_t revision = result->doc == NULL ? 0 : cake__config_revision(cake_doc_value(result->doc));
    int err = result->err == CAKE_ENOTFOUND ? 0 : result->err == CAKE_EUNCERTAIN ? CAKE_ENOTENOUGHNODES : result->err;
    if (result->doc != NULL)
        err = adopt(replica, cake_doc_value(result->doc));
    cake_doc_free(result->doc);
    replica->was_empty |= err == 0 && replica->bytes.len == 0;
    replica->next_poll_ns = cake__deadline_ns(replica->env, err == 0 ? POLL_MS : CAKE__CONFIG_RETRY_MS);
    if (change != NULL && (err != 0 || replica->is_closed)) {
        finish(replica, change, err != 0 ? err : CAKE_ECLOSED);
    } else if (change != NULL && cake__config_is_lagging(replica)) {
        change->stage = CAKE__CONFIG_QUEUED;
        replica->next_attempt_ns = cake__deadline_ns(replica->env, CAKE__CONFIG_RETRY_MS / 10);
    } else if (change != NULL) {
        propose(replica, change, version);
    } else if (err == 0 && !replica->is_closed && revision < own_revision(replica)) {
        (void)call_register(replica, put_request(version, replica->bytes), NULL, on_written_back);
    }
    cake__config_end_callback(replica);
}

/* Returns whether the change has ended. */
static bool try_finish(cake__config_replica_t *replica, cake__config_change_t *change)
{
    const bool is_spreading = change->stage == CAKE__CONFIG_SPREADING;
    const int node_id = is_spreading ? find_unconfirmed(replica, change->revision) : 0;
    const bool is_late =
        (is_spreading || change->stage == CAKE__CONFIG_QUEUED) && cake__now_ns(replica->env) >= change->deadline_ns;
    if (node_id >= 0 && !is_late)
        return false;
    change->unconfirmed_by = node_id < 0 ? 0 : (uint16_t)node_id;
    finish(replica, change, node_id < 0 ? 0 : CAKE_ETIMEDOUT);
    return true;
}

/* Advances all changes. Returns the revision that the peers have to confirm, or 0. */
static uint64_t advance_changes(cake__config_replica_t *replica)
{
    uint64_t to_confirm = 0;
    for (cake__list_t *link = replica->changes.next, *next; link != &replica->changes; link = next) {
        cake__config_change_t *change = CAKE_CONTAINER_OF(link, cake__config_change_t, link);
        next = link->next;
        if (try_finish(replica, change))
            continue;
        if (change->stage == CAKE__CONFIG_SPREADING)
            to_confirm = cake__max_u64(to_confirm, change->revision);
        if (change->stage != CAKE__CONFIG_QUEUED || replica->is_register_called ||
            cake__now_ns(replica->env) < replica->next_attempt_ns)
            continue;
        change->stage = CAKE__CONFIG_READING;
        const int err = call_register(replica, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, change, on_read);
        if (err != 0)
            finish(replica, change, err);
    }
    return to_confirm;
}

/* The read stays due while the registers are unavailable. Their return changes the membership, which wakes the node. */
static void poll_register(cake__config_replica_t *replica)
{
    cake_registers_t *registers = cake__node_extension_arg(replica->store->node, CAKE__REGISTERS);
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    if (registers != NULL && cake_registers_state(registers, &state) == 0 && state.err == 0)
        (void)call_register(replica, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, NULL, on_read);
}

static void on_timer(void *arg)
{
    cake__config_replica_t *replica = arg;
    const uint64_t now_ns = cake__now_ns(replica->env), revision = own_revision(replica);
    publish_revision(replica);
    if (replica->kind->tick != NULL)
        replica->kind->tick(replica);
    uint64_t next_ns = call_peers(replica, advance_changes(replica));
    if (!replica->is_register_called && now_ns >= replica->next_poll_ns)
        poll_register(replica);
    if (replica->next_poll_ns > now_ns)
        next_ns = cake__min_u64(next_ns, replica->next_poll_ns);
    if (replica->next_attempt_ns > now_ns)
        next_ns = cake__min_u64(next_ns, replica->next_attempt_ns);
    const bool has_work = cake__config_is_lagging(replica) || replica->change_count > 0 ||
                          replica->confirmed < revision || replica->published < revision;
    next_ns = cake__min_u64(next_ns, cake__deadline_ns(replica->env, has_work ? CAKE__CONFIG_RETRY_MS : POLL_MS));
    if (!replica->timer.is_armed)
        replica->env->ops->timer_arm(replica->env, &replica->timer, next_ns);
}

void cake__config_submit(cake__config_replica_t *replica, cake__config_change_t *change)
{
    CAKE_ASSERT(!replica->is_closed);
    *change = (cake__config_change_t){.replica = replica,
                                      .deadline_ns = cake__deadline_ns(replica->env, CAKE__CONFIG_TIMEOUT_MS),
                                      .proposal.alloc = replica->alloc};
    cake__list_init(&change->link);
    cake__list_push_back(&replica->changes, &change->link);
    replica->change_count++;
    wake(replica);
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

static void on_membership(void *replica, cake_membership_kind_t kind, const cake_member_t *member)
{
    (void)kind;
    (void)member;
    wake(replica);
}

int cake__config_open(cake__config_replica_t *replica, const cake__config_kind_t *kind, cake_store_t *store,
                      cake_slice_t stored)
{
    static const cake_rpc_method_t methods[] = {{"sync", serve_sync, 0}};
    *replica = (cake__config_replica_t){.kind = kind,
                                        .store = store,
                                        .env = store->env,
                                        .alloc = store->alloc,
                                        .bytes = stored,
                                        .is_closed = true,
                                        .holds = 1,
                                        .timer = CAKE_TIMER_INIT(on_timer, replica)};
    cake__list_init(&replica->changes);
    cake__list_init(&replica->peers);
    const cake_rpc_service_t service = {kind->name, methods, CAKE_COUNT_OF(methods), replica, release};
    int err = cake_node_watch(store->node, on_membership, replica, &replica->watch);
    if (err == 0)
        err = cake_node_add_service(store->node, &service);
    if (err != 0) {
        cake_watch_stop(replica->watch);
        release(replica);
        return err;
    }
    replica->holds++;
    replica->is_closed = false;
    wake(replica);
    return 0;
}

void cake__config_close(cake__config_replica_t *replica)
{
    CAKE_ASSERT(!replica->is_closed);
    replica->is_closed = true;
    replica->env->ops->timer_cancel(replica->env, &replica->timer);
    cake_watch_stop(replica->watch);
    for (cake__list_t *link = replica->changes.next, *next; link != &replica->changes; link = next) {
        cake__config_change_t *change = CAKE_CONTAINER_OF(link, cake__config_change_t, link);
        next = link->next;
        if (change != replica->active)
            finish(replica, change, change->stage == CAKE__CONFIG_SPREADING ? CAKE_EUNCERTAIN : CAKE_ECLOSED);
    }
    if (replica->published != 0)
        (void)cake_node_publish(replica->store->node, replica->kind->name, NULL, 0);
    (void)cake_node_remove_service(replica->store->node, replica->kind->name);
    release(replica);
}
