#include "resp/acl/replica.h"

#include <openssl/crypto.h>

#include "cluster/config_replica.h"
#include "resp/acl/check.h"
#include "store/frontend.h"

struct cake__acl_change {
    cake__config_change_t config;
    const cake_alloc_t *alloc;
    cake__acl_outcome_t outcome;
    cake_event_fn done; /* NULL means that the owner has dropped the change. */
    void *arg;
    cake__acl_edit_t edit;
    cake__acl_author_t author;
    cake__acl_user_t user; /* The author's set may be freed, so the change copies what is_authorized reads. */
    char name[CAKE__ACL_NAME_MAX];
    size_t text_len;      /* The words may include passwords, so their text is erased before it is freed. */
    cake_slice_t words[]; /* The text of the words follows the array. */
};

struct cake__acl_replica {
    cake__config_replica_t config;
    cake_event_fn changed;
    void *arg;
    cake__acl_set_t *set;
    uint64_t enforced, stored; /* These revisions follow that of the set. */
    uint64_t storing;          /* Unless it is 0, this revision is being stored. */
    uint64_t next_store_ns;
    bool is_loading;
};

static cake__acl_replica_t *replica_of(cake__config_replica_t *config)
{
    return CAKE_CONTAINER_OF(config, cake__acl_replica_t, config);
}

/* ---- This node's copy -------------------------------------------------------------------------------------------- */

static int adopt_set(cake__config_replica_t *config, cake_slice_t bytes)
{
    cake__acl_replica_t *replica = replica_of(config);
    cake__acl_set_t *set;
    const int err = cake__acl_set_decode(bytes, config->alloc, &set);
    if (err != 0)
        return err;
    cake__acl_set_release(replica->set);
    replica->set = set;
    config->bytes = set->bytes;
    replica->is_loading = false;
    replica->changed(replica->arg);
    return 0;
}

static void confirm(cake__acl_replica_t *replica)
{
    cake__config_confirm(&replica->config, cake__min_u64(replica->enforced, replica->stored));
}

static void on_stored(void *arg, int err)
{
    cake__acl_replica_t *replica = arg;
    if (err == 0)
        replica->stored = replica->storing;
    else
        replica->next_store_ns = cake__deadline_ns(replica->config.env, CAKE__CONFIG_RETRY_MS);
    replica->storing = 0;
    confirm(replica);
    cake__config_end_callback(&replica->config);
}

static void store_set(cake__acl_replica_t *replica)
{
    cake__config_replica_t *config = &replica->config;
    const uint64_t revision = cake__acl_revision(replica->set);
    if (replica->stored >= revision || replica->storing != 0 || cake__now_ns(config->env) < replica->next_store_ns)
        return;
    replica->storing = revision;
    config->holds++;
    if (cake__local_state_save(config->store, config->bytes, on_stored, replica) != 0) {
        replica->storing = 0;
        config->holds--;
    }
}

static void on_tick(cake__config_replica_t *config)
{
    cake__acl_replica_t *replica = replica_of(config);
    const bool lags = cake__config_is_lagging(config), was_loading = replica->is_loading;
    replica->is_loading = (lags || was_loading) && replica->set == NULL && !config->was_empty;
    if (replica->is_loading != was_loading)
        replica->changed(replica->arg);
    store_set(replica);
}

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

static void free_change(cake__acl_change_t *change)
{
    OPENSSL_cleanse(change->words + change->edit.count, change->text_len);
    cake__free(change->alloc, change);
}

static void describe_failure(cake__acl_change_t *change, int err)
{
    cake__acl_outcome_t *outcome = &change->outcome;
    if (err == CAKE_ETIMEDOUT && change->config.is_committed)
        (void)cake__acl_fail(outcome,
                             "UNCERTAIN the change is committed, but node %u has not confirmed that it enforces and "
                             "stores it; check that node's disk and memory",
                             change->config.unconfirmed_by);
    else if (err == CAKE_ETIMEDOUT)
        (void)cake__acl_fail(outcome, "TRYAGAIN other changes of users have delayed this one; it has not run");
    else if (err == CAKE_EUNCERTAIN)
        (void)cake__acl_fail(outcome, "UNCERTAIN a majority of the voters has not confirmed the change in time; it may "
                                      "or may not take effect, so repeat it");
    else if (err == CAKE_ENOTENOUGHNODES)
        (void)cake__acl_fail(outcome, "NOREPLICAS a majority of the voters is not reachable; no user has changed");
    else if (err == CAKE_EUNAVAILABLE)
        (void)cake__acl_fail(outcome, "ERR changing users requires registers, which this node does not have");
    else
        (void)cake__acl_fail(outcome, "%s no user has changed: %s", err == CAKE_ENOMEM ? "OOM" : "ERR",
                             cake_strerror(err));
}

static void finish_change(cake__config_change_t *config, int err)
{
    cake__acl_change_t *change = CAKE_CONTAINER_OF(config, cake__acl_change_t, config);
    if (err != 0 && change->outcome.error[0] == '\0')
        describe_failure(change, err);
    if (change->done == NULL)
        free_change(change);
    else if (!config->replica->is_closed)
        change->done(change->arg);
}

static bool is_authorized(const cake__acl_set_t *set, const cake__acl_author_t *author)
{
    if (author->user == NULL)
        return true;
    const bool is_composed = author->user->created == CAKE__ACL_CONFIGURED;
    const cake__acl_user_t *user =
        is_composed ? cake__acl_renew_configured(cake__acl_find(set, author->user->name), &author->login)
                    : cake__acl_renew(set, author->user, &author->login);
    if (is_composed && !author->user->inherits_permissions)
        return user != NULL; /* The composed user has only its credentials from the set. */
    const cake_slice_t argv[] = {cake__slice_str(author->command->name), cake__slice_str(author->subcommand->name)};
    return user != NULL &&
           cake__acl_check(user->permissions, author->command, argv, CAKE_COUNT_OF(argv)).reason == CAKE__ACL_ALLOWED;
}

static int edit_set(cake__config_change_t *config, cake__buf_t *out)
{
    cake__acl_change_t *change = CAKE_CONTAINER_OF(config, cake__acl_change_t, config);
    const cake__acl_replica_t *replica = replica_of(config->replica);
    const uint64_t now_ms = cake__wall_ms(replica->config.env);
    char lacking[CAKE__STORE_LACKING_TEXT];
    bool is_valid;
    if (cake__store_lacks(replica->config.store, CAKE__FEATURE_USERS, lacking))
        is_valid = cake__acl_fail(&change->outcome, "ERR users cannot change yet, because %s", lacking);
    else if (!is_authorized(replica->set, &change->author))
        is_valid = cake__acl_fail(&change->outcome, "NOPERM the cluster has revoked the login or the rights of this "
                                                    "connection; no user has changed");
    else
        is_valid = cake__acl_apply(replica->set, &change->edit, config->revision, now_ms, out, &change->outcome);
    if (change->outcome.changed == 0)
        out->len = 0;
    return is_valid ? 0 : CAKE_EINVAL;
}

static void copy_author(cake__acl_change_t *change, const cake__acl_author_t *author)
{
    const cake__acl_user_t *user = author->user;
    if (user == NULL)
        return;
    memcpy(change->name, user->name.data, user->name.len);
    change->user = (cake__acl_user_t){.name = cake__slice(change->name, user->name.len),
                                      .created = user->created,
                                      .revocations = user->revocations,
                                      .inherits_permissions = user->inherits_permissions};
    change->author = *author;
    change->author.user = &change->user;
}

cake__acl_change_t *cake__acl_change_start(cake__acl_replica_t *replica, const cake__acl_edit_t *edit,
                                           const cake__acl_author_t *author, cake_event_fn done, void *arg,
                                           cake__acl_outcome_t *refusal)
{
    const cake_alloc_t *alloc = replica->config.alloc;
    size_t text_len = 0;
    for (size_t i = 0; i < edit->count; i++)
        text_len += edit->words[i].len;
    cake__acl_change_t *change = NULL;
    if (edit->count > CAKE__ACL_WORDS_MAX || text_len > CAKE__ACL_WORDS_BYTES_MAX)
        (void)cake__acl_fail(refusal, "ERR one change of users can have at most %u arguments and %u KiB",
                             CAKE__ACL_WORDS_MAX, CAKE__ACL_WORDS_BYTES_MAX >> 10);
    else if (replica->config.change_count == CAKE__ACL_CHANGES_MAX)
        (void)cake__acl_fail(refusal, "TRYAGAIN %u changes of users are already in progress", CAKE__ACL_CHANGES_MAX);
    else if ((change = cake__malloc(alloc, sizeof *change + edit->count * sizeof *edit->words + text_len)) == NULL)
        (void)cake__acl_fail(refusal, "OOM out of memory");
    if (change == NULL)
        return NULL;
    *change = (cake__acl_change_t){.alloc = alloc, .done = done, .arg = arg, .edit = *edit, .text_len = text_len};
    copy_author(change, author);
    change->edit.words = change->words;
    char *text = (char *)(change->words + edit->count);
    for (size_t i = 0; i < edit->count; text += edit->words[i++].len) {
        change->words[i] = cake__slice(text, edit->words[i].len);
        if (edit->words[i].len > 0)
            memcpy(text, edit->words[i].data, edit->words[i].len);
    }
    cake__config_submit(&replica->config, &change->config);
    return change;
}

const cake__acl_outcome_t *cake__acl_change_outcome(const cake__acl_change_t *change)
{
    return change->config.stage == CAKE__CONFIG_DONE ? &change->outcome : NULL;
}

void cake__acl_change_drop(cake__acl_change_t *change)
{
    if (change != NULL && change->config.stage == CAKE__CONFIG_DONE)
        free_change(change);
    else if (change != NULL)
        change->done = NULL;
}

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

static void destroy(cake__config_replica_t *config)
{
    cake__acl_set_release(replica_of(config)->set);
    cake__free(config->alloc, replica_of(config));
}

static const cake__config_kind_t users_kind = {
    .name = "datacake.users",
    .path = "/datacake.users/sync",
    .keyspace = "\2redis",
    .key = "users",
    .adopt = adopt_set,
    .tick = on_tick,
    .edit = edit_set,
    .finish = finish_change,
    .destroy = destroy,
};

int cake__acl_replica_open(cake_store_t *store, cake_event_fn changed, void *arg, cake__acl_replica_t **out)
{
    cake__acl_replica_t *replica = cake__malloc(store->alloc, sizeof *replica);
    *out = NULL;
    if (replica == NULL)
        return CAKE_ENOMEM;
    *replica = (cake__acl_replica_t){.changed = changed, .arg = arg};
    const cake_slice_t stored = cake__buf_slice(&store->local_state);
    int err = stored.len == 0 ? 0 : cake__acl_set_decode(stored, store->alloc, &replica->set);
    if (err != 0)
        cake__free(store->alloc, replica);
    else
        err = cake__config_open(&replica->config, &users_kind, store,
                                replica->set != NULL ? replica->set->bytes : cake__slice("", 0));
    if (err != 0)
        return err;
    replica->stored = cake__acl_revision(replica->set);
    replica->is_loading = replica->set == NULL && cake__config_is_lagging(&replica->config);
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
    return replica->config.was_empty;
}

bool cake__acl_replica_sees_users(const cake__acl_replica_t *replica)
{
    return replica->set != NULL || cake__config_is_lagging(&replica->config);
}

void cake__acl_replica_enforce(cake__acl_replica_t *replica, uint64_t revision)
{
    replica->enforced = revision;
    confirm(replica);
}

void cake__acl_replica_close(cake__acl_replica_t *replica)
{
    if (replica != NULL)
        cake__config_close(&replica->config);
}
