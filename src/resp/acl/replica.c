/* replica.c implements replica.h. Nodes compare their copies with one call:
 *
 *      request     the caller's revision u64 | the caller's set, if the receiver may lack it
 *      reply       the receiver's revision u64 | its enforced and stored revision u64 | its set, if newer */
#include "resp/acl/replica.h"

#include <openssl/crypto.h>

#include "register/registers.h"
#include "resp/acl/check.h"
#include "store/frontend.h"

#define NAME         "datacake.users" /* The service and the published revision have this name. */
#define KEYSPACE     "\2redis"
#define REGISTER     "users"
#define POLL_MS      5000u /* A node reads the register this often. */
#define RETRY_MS     250u  /* A failed read, write or call is repeated after this time. */
#define CONFIRM_MS   2u    /* The pause between two requests for a confirmation begins here, and doubles. */
#define CALL_MS      1000u
#define NODE_ID_BITS 16

typedef enum { QUEUED, READING, WRITING, SPREADING, DONE } change_state_t;

struct cake__acl_change {
    cake__list_t link; /* The change is in replica->changes until it is DONE. */
    const cake_alloc_t *alloc;
    change_state_t state;
    uint64_t deadline_ns;
    uint64_t revision;         /* From WRITING on, all nodes have to confirm this revision. */
    cake__acl_set_t *proposal; /* The set is being written. */
    cake__acl_outcome_t outcome;
    cake_event_fn done; /* NULL means that the owner has dropped the change. */
    void *arg;
    cake__acl_edit_t edit;
    cake__acl_author_t author;
    cake__acl_user_t user; /* The author's set may be freed, so the change copies what cake__acl_renew reads. */
    char name[CAKE__ACL_NAME_MAX];
    size_t text_len;      /* The words may include passwords, so their text is erased before it is freed. */
    cake_slice_t words[]; /* The text of the words follows the array. */
};

typedef struct {
    cake__list_t link;
    cake__acl_replica_t *replica;
    uint16_t node_id;
    bool is_called;
    uint64_t asked;     /* This node had this revision when it last called the peer. */
    uint64_t revision;  /* The peer's last reply had this revision. */
    uint64_t confirmed; /* The peer enforces this revision and has stored it, or has no Redis port. */
    uint64_t pause_ms;
    uint64_t next_call_ns;
} peer_t;

struct cake__acl_replica {
    cake_store_t *store;
    cake_env_t *env;
    const cake_alloc_t *alloc;
    cake_event_fn changed; /* NULL means that the replica is closed. */
    void *arg;
    size_t holds; /* The owner, the service and each pending callback keep the replica alive. */
    cake_watch_t *watch;
    cake_timer_t timer;

    cake__acl_set_t *set;
    uint64_t enforced, stored, published; /* These revisions follow that of the set. */
    uint64_t storing;                     /* Unless it is 0, this revision is being stored. */
    uint64_t next_store_ns;
    bool is_loading;
    bool was_empty;

    bool is_register_called;
    cake__acl_change_t *active; /* The register call belongs to this change. NULL means that it is a regular read. */
    uint64_t next_poll_ns, next_attempt_ns;
    cake__list_t changes; /* The changes are in the order of their arrival. */
    size_t change_count;
    cake__list_t peers;
};

/* ---- Lifetime of callbacks --------------------------------------------------------------------------------------- */

static void release(void *arg)
{
    cake__acl_replica_t *replica = arg;
    if (--replica->holds > 0)
        return;
    while (!cake__list_is_empty(&replica->peers))
        cake__free(replica->alloc, CAKE_CONTAINER_OF(cake__list_pop_front(&replica->peers), peer_t, link));
    cake__acl_set_release(replica->set);
    cake__free(replica->alloc, replica);
}

/* All work starts in on_timer, so no callback runs inside another one. */
static void wake(cake__acl_replica_t *replica)
{
    if (replica->changed != NULL)
        cake__timer_arm_ms(replica->env, &replica->timer, 0);
}

static void end_callback(cake__acl_replica_t *replica)
{
    wake(replica);
    release(replica);
}

/* ---- This node's copy -------------------------------------------------------------------------------------------- */

static void adopt(cake__acl_replica_t *replica, cake__acl_set_t *set)
{
    if (replica->changed == NULL || set->revision <= cake__acl_revision(replica->set))
        return;
    cake__acl_set_release(replica->set);
    replica->set = cake__acl_set_retain(set);
    replica->is_loading = false;
    replica->changed(replica->arg);
    wake(replica);
}

static int adopt_bytes(cake__acl_replica_t *replica, cake_slice_t bytes)
{
    cake__acl_set_t *set = NULL;
    const int err = bytes.len == 0 ? 0 : cake__acl_set_decode(bytes, replica->alloc, &set);
    if (set != NULL)
        adopt(replica, set);
    cake__acl_set_release(set);
    return err;
}

static uint64_t own_confirmation(const cake__acl_replica_t *replica)
{
    return cake__min_u64(replica->enforced, replica->stored);
}

static void on_stored(void *arg, int err)
{
    cake__acl_replica_t *replica = arg;
    if (err == 0)
        replica->stored = replica->storing;
    else
        replica->next_store_ns = cake__deadline_ns(replica->env, RETRY_MS);
    replica->storing = 0;
    end_callback(replica);
}

static void store_and_publish(cake__acl_replica_t *replica)
{
    const uint64_t revision = cake__acl_revision(replica->set);
    uint8_t value[8];
    cake__store_le(value, revision, sizeof value);
    if (replica->published < revision && cake_node_publish(replica->store->node, NAME, value, sizeof value) == 0)
        replica->published = revision;
    if (replica->stored >= revision || replica->storing != 0 || cake__now_ns(replica->env) < replica->next_store_ns)
        return;
    replica->storing = revision;
    replica->holds++;
    if (cake__local_state_save(replica->store, replica->set->bytes, on_stored, replica) != 0) {
        replica->storing = 0;
        replica->holds--;
    }
}

/* ---- Peers ------------------------------------------------------------------------------------------------------- */

static uint64_t published_by(const cake__acl_replica_t *replica, uint16_t node_id)
{
    uint8_t value[8];
    size_t len = sizeof value;
    const int err = cake_node_published(replica->store->node, node_id, NAME, value, &len);
    return err == 0 && len == sizeof value ? cake__load_le(value, sizeof value) : 0;
}

static bool is_lagging(const cake__acl_replica_t *replica)
{
    for (cake__peer_view_t view = {0}; cake__store_next_peer(replica->store, &view);) {
        if (view.is_up && published_by(replica, view.node_id) > cake__acl_revision(replica->set))
            return true;
    }
    return false;
}

static peer_t *find_peer(const cake__acl_replica_t *replica, uint16_t node_id)
{
    for (cake__list_t *link = replica->peers.next; link != &replica->peers; link = link->next) {
        if (CAKE_CONTAINER_OF(link, peer_t, link)->node_id == node_id)
            return CAKE_CONTAINER_OF(link, peer_t, link);
    }
    return NULL;
}

/* Returns NULL if there is no memory. */
static peer_t *get_peer(cake__acl_replica_t *replica, uint16_t node_id)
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
    cake__acl_replica_t *replica = peer->replica;
    const int err = cake_reply_err(reply);
    cake__reader_t reader = cake__reader(cake_reply_body(reply).data, cake_reply_body(reply).len);
    const uint64_t revision = cake__get_u64(&reader), confirmed = cake__get_u64(&reader);
    if (err == CAKE_EUNAVAILABLE) {
        peer->confirmed = peer->asked;
    } else if (err == 0 && reader.err == 0) {
        peer->revision = revision;
        peer->confirmed = confirmed;
        (void)adopt_bytes(replica, rest_of(&reader));
    }
    cake_reply_free(reply);
    peer->is_called = false;
    peer->pause_ms = cake__min_u64(peer->pause_ms == 0 ? CONFIRM_MS : 2 * peer->pause_ms, RETRY_MS);
    peer->next_call_ns = cake__deadline_ns(replica->env, peer->pause_ms);
    end_callback(replica);
}

static void call_peer(peer_t *peer)
{
    cake__acl_replica_t *replica = peer->replica;
    const uint64_t revision = cake__acl_revision(replica->set);
    uint8_t head[8];
    cake__store_le(head, revision, sizeof head);
    const bool sends_set = peer->revision < revision;
    const cake_slice_t parts[] = {cake__slice(head, sizeof head), sends_set ? replica->set->bytes : cake__slice("", 0)};
    peer->is_called = cake__store_call_path(replica->store, peer->node_id, "/" NAME "/sync", parts, sends_set ? 2 : 1,
                                            CALL_MS, on_peer_reply, peer, NULL) == 0;
    peer->asked = revision;
    replica->holds += peer->is_called;
}

/* Calls the live peers that have a newer set, or have not confirmed a revision. Returns when to try again. */
static uint64_t call_peers(cake__acl_replica_t *replica, uint64_t to_confirm)
{
    const uint64_t now_ns = cake__now_ns(replica->env), revision = cake__acl_revision(replica->set);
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
    cake__acl_replica_t *replica = arg;
    cake__reader_t reader = cake__reader(cake_rpc_body(call).data, cake_rpc_body(call).len);
    const uint64_t theirs = cake__get_u64(&reader);
    const int err = reader.err != 0 ? reader.err : adopt_bytes(replica, rest_of(&reader));
    cake__buf_t reply = {.alloc = replica->alloc};
    cake__put_u64(&reply, cake__acl_revision(replica->set));
    cake__put_u64(&reply, own_confirmation(replica));
    if (theirs < cake__acl_revision(replica->set))
        cake__put_bytes(&reply, replica->set->bytes.data, replica->set->bytes.len);
    if (err != 0 || reply.err != 0)
        (void)cake_rpc_fail(call, err != 0 ? err : reply.err, NULL);
    else
        (void)cake_rpc_reply(call, reply.data, reply.len);
    cake__buf_free(&reply);
}

/* Returns the ID of a live node that has not confirmed the revision, or -1. */
static int find_unconfirmed(const cake__acl_replica_t *replica, uint64_t revision)
{
    if (own_confirmation(replica) < revision)
        return cake_node_id(replica->store->node);
    for (cake__peer_view_t view = {0}; revision > 0 && cake__store_next_peer(replica->store, &view);) {
        const peer_t *peer = find_peer(replica, view.node_id);
        if (view.is_up && (peer == NULL || peer->confirmed < revision))
            return view.node_id;
    }
    return -1;
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static void free_change(cake__acl_change_t *change)
{
    OPENSSL_cleanse(change->words + change->edit.count, change->text_len);
    cake__free(change->alloc, change);
}

static void finish(cake__acl_replica_t *replica, cake__acl_change_t *change)
{
    change->state = DONE;
    cake__list_remove(&change->link);
    replica->change_count--;
    if (change->done == NULL)
        free_change(change);
    else if (replica->changed != NULL)
        change->done(change->arg);
}

static void fail(cake__acl_replica_t *replica, cake__acl_change_t *change, int err)
{
    cake__acl_outcome_t *outcome = &change->outcome;
    if (err == CAKE_EUNCERTAIN)
        (void)cake__acl_fail(outcome, "UNCERTAIN a majority of the voters has not confirmed the change in time; it may "
                                      "or may not take effect, so repeat it");
    else if (err == CAKE_ENOTENOUGHNODES)
        (void)cake__acl_fail(outcome, "NOREPLICAS a majority of the voters is not reachable; no user has changed");
    else if (err == CAKE_EUNAVAILABLE)
        (void)cake__acl_fail(outcome, "ERR changing users requires registers, which this node does not have");
    else
        (void)cake__acl_fail(outcome, "%s no user has changed: %s", err == CAKE_ENOMEM ? "OOM" : "ERR",
                             cake_strerror(err));
    finish(replica, change);
}

static int call_register(cake__acl_replica_t *replica, cake_register_request_t request, cake__acl_change_t *change,
                         cake_register_fn done)
{
    cake_registers_t *registers = cake__node_extension_arg(replica->store->node, CAKE__REGISTERS);
    const cake__register_extras_t extras = {.ends_with_rescue = change != NULL, .is_private = true};
    request.size = sizeof request;
    request.keyspace = KEYSPACE;
    request.key = cake_key_str(REGISTER);
    const int err =
        registers == NULL ? CAKE_EUNAVAILABLE : cake__register_start(registers, &request, extras, done, replica);
    replica->is_register_called = err == 0;
    replica->active = err == 0 ? change : NULL;
    replica->holds += err == 0;
    return err;
}

static cake__acl_change_t *end_register_call(cake__acl_replica_t *replica)
{
    cake__acl_change_t *change = replica->active;
    replica->is_register_called = false;
    replica->active = NULL;
    return change;
}

static void on_written(const cake_register_result_t *result, void *arg)
{
    cake__acl_replica_t *replica = arg;
    cake__acl_change_t *change = end_register_call(replica);
    cake_doc_free(result->doc);
    if (result->err == 0)
        adopt(replica, change->proposal);
    cake__acl_set_release(change->proposal);
    change->state = result->err == 0 ? SPREADING : QUEUED;
    if (result->err == CAKE_EUNCERTAIN)
        replica->next_poll_ns = 0;
    if (replica->changed == NULL || (result->err != 0 && result->err != CAKE_ECONFLICT))
        fail(replica, change, result->err == 0 ? CAKE_EUNCERTAIN : result->err);
    end_callback(replica);
}

static int write_proposal(cake__acl_replica_t *replica, cake__acl_change_t *change, cake_slice_t bytes,
                          uint64_t version)
{
    const cake_register_request_t request = {
        .verb = CAKE_REGISTER_PUT, .condition = CAKE_REGISTER_IF_VERSION, .expected = version, .value = bytes};
    int err = cake__acl_set_decode(bytes, replica->alloc, &change->proposal);
    if (err == 0 && (err = call_register(replica, request, change, on_written)) != 0)
        cake__acl_set_release(change->proposal);
    return err;
}

static bool is_authorized(const cake__acl_set_t *set, const cake__acl_author_t *author)
{
    if (author->user == NULL)
        return true;
    const cake__acl_user_t *user = cake__acl_renew(set, author->user, &author->login);
    const cake_slice_t argv[] = {cake__slice_str(author->command->name), cake__slice_str(author->subcommand->name)};
    return user != NULL &&
           cake__acl_check(user->permissions, author->command, argv, CAKE_COUNT_OF(argv)).reason == CAKE__ACL_ALLOWED;
}

/* The register had this version, and this node's copy is at least as new as the register's set. */
static void propose(cake__acl_replica_t *replica, cake__acl_change_t *change, uint64_t version)
{
    const uint64_t now_ms = cake__wall_ms(replica->env), base = cake__acl_revision(replica->set);
    char lacking[CAKE__STORE_LACKING_TEXT];
    cake__buf_t bytes = {.alloc = replica->alloc};
    int err = 0;
    change->state = WRITING;
    change->revision =
        cake__max_u64((base >> NODE_ID_BITS) + 1, now_ms) << NODE_ID_BITS | cake_node_id(replica->store->node);
    if (cake__store_lacks(replica->store, CAKE__FEATURE_USERS, lacking)) {
        (void)cake__acl_fail(&change->outcome, "ERR users cannot change yet, because %s", lacking);
        finish(replica, change);
    } else if (!is_authorized(replica->set, &change->author)) {
        (void)cake__acl_fail(&change->outcome, "NOPERM the cluster has revoked the login or the rights of this "
                                               "connection; no user has changed");
        finish(replica, change);
    } else if (!cake__acl_apply(replica->set, &change->edit, change->revision, now_ms, &bytes, &change->outcome)) {
        finish(replica, change);
    } else if (change->outcome.changed == 0) {
        change->state = SPREADING; /* An earlier attempt of the client may not have reached every node. */
        change->revision = base;
    } else if ((err = write_proposal(replica, change, cake__buf_slice(&bytes), version)) != 0) {
        fail(replica, change, err);
    }
    cake__buf_free(&bytes);
}

static void on_read(const cake_register_result_t *result, void *arg)
{
    cake__acl_replica_t *replica = arg;
    cake__acl_change_t *change = end_register_call(replica);
    const uint64_t version = result->doc == NULL ? 0 : result->version;
    int err = result->err == CAKE_ENOTFOUND ? 0 : result->err == CAKE_EUNCERTAIN ? CAKE_ENOTENOUGHNODES : result->err;
    if (result->doc != NULL)
        err = adopt_bytes(replica, cake_doc_value(result->doc));
    cake_doc_free(result->doc);
    replica->was_empty |= err == 0 && replica->set == NULL;
    replica->next_poll_ns = cake__deadline_ns(replica->env, err == 0 ? POLL_MS : RETRY_MS);
    if (change != NULL && (err != 0 || replica->changed == NULL)) {
        fail(replica, change, err != 0 ? err : CAKE_ECLOSED);
    } else if (change != NULL && is_lagging(replica)) {
        change->state = QUEUED;
        replica->next_attempt_ns = cake__deadline_ns(replica->env, RETRY_MS / 10);
    } else if (change != NULL) {
        propose(replica, change, version);
    }
    end_callback(replica);
}

/* Returns whether the change has ended. */
static bool try_finish(cake__acl_replica_t *replica, cake__acl_change_t *change)
{
    const bool is_late = cake__now_ns(replica->env) >= change->deadline_ns;
    const int node_id = change->state == SPREADING ? find_unconfirmed(replica, change->revision) : 0;
    if (change->state == QUEUED && is_late)
        (void)cake__acl_fail(&change->outcome, "TRYAGAIN other changes of users have delayed this one; it has not run");
    else if (change->state == SPREADING && node_id >= 0 && is_late)
        (void)cake__acl_fail(&change->outcome,
                             "UNCERTAIN the change is committed, but node %d has not confirmed that it enforces and "
                             "stores it; check that node's disk and memory",
                             node_id);
    else if (change->state != SPREADING || node_id >= 0)
        return false;
    finish(replica, change);
    return true;
}

/* Advances all changes. Returns the revision that the peers have to confirm, or 0. */
static uint64_t advance_changes(cake__acl_replica_t *replica)
{
    uint64_t to_confirm = 0;
    for (cake__list_t *link = replica->changes.next, *next; link != &replica->changes; link = next) {
        cake__acl_change_t *change = CAKE_CONTAINER_OF(link, cake__acl_change_t, link);
        next = link->next;
        if (try_finish(replica, change))
            continue;
        if (change->state == SPREADING)
            to_confirm = cake__max_u64(to_confirm, change->revision);
        if (change->state != QUEUED || replica->is_register_called ||
            cake__now_ns(replica->env) < replica->next_attempt_ns)
            continue;
        change->state = READING;
        const int err = call_register(replica, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, change, on_read);
        if (err != 0)
            fail(replica, change, err);
    }
    return to_confirm;
}

/* The read stays due while the registers are unavailable. Their return changes the membership, which wakes the node. */
static void poll_register(cake__acl_replica_t *replica)
{
    cake_registers_t *registers = cake__node_extension_arg(replica->store->node, CAKE__REGISTERS);
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    if (registers != NULL && cake_registers_state(registers, &state) == 0 && state.err == 0)
        (void)call_register(replica, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, NULL, on_read);
}

static void on_timer(void *arg)
{
    cake__acl_replica_t *replica = arg;
    const uint64_t now_ns = cake__now_ns(replica->env), revision = cake__acl_revision(replica->set);
    const bool lags = is_lagging(replica), was_loading = replica->is_loading;
    replica->is_loading = (lags || was_loading) && revision == 0 && !replica->was_empty;
    if (replica->is_loading != was_loading)
        replica->changed(replica->arg);
    store_and_publish(replica);
    uint64_t next_ns = call_peers(replica, advance_changes(replica));
    if (!replica->is_register_called && now_ns >= replica->next_poll_ns)
        poll_register(replica);
    if (replica->next_poll_ns > now_ns)
        next_ns = cake__min_u64(next_ns, replica->next_poll_ns);
    if (replica->next_attempt_ns > now_ns)
        next_ns = cake__min_u64(next_ns, replica->next_attempt_ns);
    const bool has_work =
        lags || replica->change_count > 0 || replica->stored < revision || replica->published < revision;
    next_ns = cake__min_u64(next_ns, cake__deadline_ns(replica->env, has_work ? RETRY_MS : POLL_MS));
    if (!replica->timer.is_armed)
        replica->env->ops->timer_arm(replica->env, &replica->timer, next_ns);
}

static void copy_author(cake__acl_change_t *change, const cake__acl_author_t *author)
{
    const cake__acl_user_t *user = author->user;
    if (user == NULL)
        return;
    memcpy(change->name, user->name.data, user->name.len);
    change->user = (cake__acl_user_t){
        .name = cake__slice(change->name, user->name.len), .created = user->created, .revocations = user->revocations};
    change->author = *author;
    change->author.user = &change->user;
}

cake__acl_change_t *cake__acl_change_start(cake__acl_replica_t *replica, const cake__acl_edit_t *edit,
                                           const cake__acl_author_t *author, cake_event_fn done, void *arg,
                                           cake__acl_outcome_t *refusal)
{
    size_t text_len = 0;
    for (size_t i = 0; i < edit->count; i++)
        text_len += edit->words[i].len;
    cake__acl_change_t *change = NULL;
    if (edit->count > CAKE__ACL_WORDS_MAX || text_len > CAKE__ACL_WORDS_BYTES_MAX)
        (void)cake__acl_fail(refusal, "ERR one change of users can have at most %u arguments and %u KiB",
                             CAKE__ACL_WORDS_MAX, CAKE__ACL_WORDS_BYTES_MAX >> 10);
    else if (replica->change_count == CAKE__ACL_CHANGES_MAX)
        (void)cake__acl_fail(refusal, "TRYAGAIN %u changes of users are already in progress", CAKE__ACL_CHANGES_MAX);
    else if ((change = cake__malloc(replica->alloc, sizeof *change + edit->count * sizeof *edit->words + text_len)) ==
             NULL)
        (void)cake__acl_fail(refusal, "OOM out of memory");
    if (change == NULL)
        return NULL;
    *change = (cake__acl_change_t){.alloc = replica->alloc,
                                   .deadline_ns = cake__deadline_ns(replica->env, CAKE__ACL_TIMEOUT_MS),
                                   .done = done,
                                   .arg = arg,
                                   .edit = *edit,
                                   .text_len = text_len};
    copy_author(change, author);
    change->edit.words = change->words;
    char *text = (char *)(change->words + edit->count);
    for (size_t i = 0; i < edit->count; text += edit->words[i++].len) {
        change->words[i] = cake__slice(text, edit->words[i].len);
        if (edit->words[i].len > 0)
            memcpy(text, edit->words[i].data, edit->words[i].len);
    }
    cake__list_init(&change->link);
    cake__list_push_back(&replica->changes, &change->link);
    replica->change_count++;
    wake(replica);
    return change;
}

const cake__acl_outcome_t *cake__acl_change_outcome(const cake__acl_change_t *change)
{
    return change->state == DONE ? &change->outcome : NULL;
}

void cake__acl_change_drop(cake__acl_change_t *change)
{
    if (change != NULL && change->state == DONE)
        free_change(change);
    else if (change != NULL)
        change->done = NULL;
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

static void on_membership(void *replica, cake_membership_kind_t kind, const cake_member_t *member)
{
    (void)kind;
    (void)member;
    wake(replica);
}

int cake__acl_replica_open(cake_store_t *store, cake_event_fn changed, void *arg, cake__acl_replica_t **out)
{
    static const cake_rpc_method_t methods[] = {{"sync", serve_sync, 0}};
    cake__acl_replica_t *replica = cake__malloc(store->alloc, sizeof *replica);
    *out = NULL;
    if (replica == NULL)
        return CAKE_ENOMEM;
    *replica = (cake__acl_replica_t){.store = store, .env = store->env, .alloc = store->alloc, .holds = 1};
    replica->timer = CAKE_TIMER_INIT(on_timer, replica);
    cake__list_init(&replica->changes);
    cake__list_init(&replica->peers);
    const cake_rpc_service_t service = {NAME, methods, CAKE_COUNT_OF(methods), replica, release};
    const cake_slice_t stored = cake__buf_slice(&store->local_state);
    int err = stored.len == 0 ? 0 : cake__acl_set_decode(stored, replica->alloc, &replica->set);
    if (err == 0)
        err = cake_node_watch(store->node, on_membership, replica, &replica->watch);
    if (err == 0)
        err = cake_node_add_service(store->node, &service);
    if (err != 0) {
        cake_watch_stop(replica->watch);
        release(replica);
        return err;
    }
    replica->holds++;
    replica->stored = cake__acl_revision(replica->set);
    replica->is_loading = replica->set == NULL && is_lagging(replica);
    replica->changed = changed;
    replica->arg = arg;
    wake(replica);
    *out = replica;
    return 0;
}

cake__acl_set_t *cake__acl_replica_set(const cake__acl_replica_t *replica)
{
    return replica->set;
}

bool cake__acl_replica_is_loading(const cake__acl_replica_t *replica)
{
    return replica->is_loading;
}

bool cake__acl_replica_was_empty(const cake__acl_replica_t *replica)
{
    return replica->was_empty;
}

bool cake__acl_replica_sees_users(const cake__acl_replica_t *replica)
{
    return replica->set != NULL || is_lagging(replica);
}

void cake__acl_replica_enforce(cake__acl_replica_t *replica, uint64_t revision)
{
    replica->enforced = revision;
    wake(replica);
}

void cake__acl_replica_close(cake__acl_replica_t *replica)
{
    if (replica == NULL)
        return;
    replica->changed = NULL;
    replica->env->ops->timer_cancel(replica->env, &replica->timer);
    cake_watch_stop(replica->watch);
    for (cake__list_t *link = replica->changes.next, *next; link != &replica->changes; link = next) {
        cake__acl_change_t *change = CAKE_CONTAINER_OF(link, cake__acl_change_t, link);
        next = link->next;
        if (change != replica->active)
            fail(replica, change, change->state == SPREADING ? CAKE_EUNCERTAIN : CAKE_ECLOSED);
    }
    if (replica->published != 0)
        (void)cake_node_publish(replica->store->node, NAME, NULL, 0);
    (void)cake_node_remove_service(replica->store->node, NAME);
    release(replica);
}
