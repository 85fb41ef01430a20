/* restore.c implements cake_restore. It gives the data a new UUID, and erases the store's knowledge of other nodes.
 *
 * The registers and the groups tie their votes to the place of their files, which only the node knows. The restore
 * therefore only marks them with CAKE__JOINED_FOUNDER. A node that loads this mark becomes the only voter, and its
 * first write replaces the mark. */
#include "cluster/backup/restore.h"

#include "cluster/backup/for_server.h"
#include "cluster/backup/new_identity.h"
#include "cluster/outcome.h"
#include "group/group.h"
#include "group/log/stored.h"
#include "group/log/wal.h"
#include "register/archive.h"
#include "register/record.h"
#include "register/voters.h"
#include "store/found.h"

/* The registers of a node that was no voter cannot tell whether the group has existed. */
static int is_database_known(const cake_restore_options_t *parts, bool *is_known)
{
    cake__group_descriptor_t descriptor;
    cake_doc_t *doc;
    cake_slice_t value;
    const int err = cake__registers_read_stored(parts->registers, CAKE__GROUPS, CAKE__DATABASE_GROUP, &doc, &value);
    *is_known |= err == 0 ? cake__group_descriptor_decode(value, &descriptor) && descriptor.id != 0
                          : err == CAKE_EUNAVAILABLE && parts->wal != NULL;
    cake_doc_free(doc);
    return err == CAKE_ENOTFOUND || err == CAKE_EUNAVAILABLE ? 0 : err;
}

static int check_parts(const cake_restore_options_t *parts, cake_cluster_outcome_t *outcome)
{
    cake__stored_group_t database = {.is_known = false};
    int err = parts->store != NULL ? cake__store_check_stored(parts->store) : 0;
    if (err == CAKE_ENOTFOUND)
        return cake__outcome_say(outcome, err, "the backup is incomplete, because it has no store; use another backup");
    if (err == 0 && parts->wal != NULL)
        err = cake__groups_find_stored(parts->wal, parts->snapshots, CAKE__DATABASE_GROUP, &database);
    if (err == 0 && parts->registers != NULL)
        err = is_database_known(parts, &database.is_known);
    if (err != 0)
        return cake__outcome_say(outcome, err, "cannot read the backup: %s",
                                 err == CAKE_ECONFLICT ? "a storage backend contains another part"
                                                       : cake_strerror(err));
    if (database.lacks_shards)
        return cake__outcome_say(outcome, CAKE_ENOTFOUND,
                                 "the cluster had sharded databases, and the files of one node do not have all shards "
                                 "at one point in time; use a backup that a running cluster has made");
    if (database.is_known && !database.has_data)
        return cake__outcome_say(
            outcome, CAKE_ENOTFOUND,
            "the backup lacks the consistent Redis databases of its cluster; use a backup of a node "
            "that has a replica of them");
    return 0;
}

static int mark_parts(const cake_restore_options_t *parts, uint64_t stream, cake_env_t *env)
{
    const cake_meta_write_t mark = {cake__slice_str(CAKE_JOINED_META), cake__slice_str(CAKE__JOINED_FOUNDER)};
    int err =
        cake__identity_restore(parts->store, parts->registers, parts->wal, cake__wall_ms(env), cake__draw_u64(env));
    if (err == 0 && parts->store != NULL)
        err = cake__store_found(parts->store, stream);
    if (err == 0 && parts->registers != NULL)
        err = cake__registers_mark_founder(parts->registers);
    if (err == 0 && parts->wal != NULL)
        err = parts->wal->ops->write(parts->wal, &(cake_batch_t){.metas = &mark, .meta_count = 1});
    return err;
}

/* The UUID changes first, so that a half-restored node cannot act as a majority of the original cluster. */
static int restore_parts(const cake_restore_options_t *parts, uint64_t stream, cake_cluster_outcome_t *outcome)
{
    cake_env_t *env = parts->env;
    int err = env != NULL ? 0 : cake__default_env(&env);
    if (err == 0)
        err = mark_parts(parts, stream, env);
    if (parts->env == NULL && env != NULL)
        env->ops->close(env);
    return err == 0 ? 0 : cake__outcome_say(outcome, err, "cannot write the restored data: %s", cake_strerror(err));
}

static bool are_valid(const cake_restore_options_t *parts)
{
    return (parts->store != NULL || parts->registers != NULL) && (parts->wal == NULL) == (parts->snapshots == NULL) &&
           (parts->wal == NULL || parts->registers != NULL);
}

int cake__restore(const cake_restore_options_t *options, uint64_t stream, cake_cluster_outcome_t *outcome)
{
    cake_cluster_outcome_t result = CAKE_CLUSTER_OUTCOME_INIT;
    cake_restore_options_t parts;
    if (!cake__outcome_is_valid(outcome))
        return CAKE_EINVAL;
    int err = options != NULL && cake__options_copy(&parts, sizeof parts, options) == 0 && are_valid(&parts)
                  ? check_parts(&parts, &result)
                  : CAKE_EINVAL;
    if (err == 0)
        err = restore_parts(&parts, stream, &result);
    if (err == 0 && parts.store != NULL && cake__store_find_plan(parts.store) == 0)
        cake__outcome_say(&result, 0,
                          "the sharded keyspaces are unavailable until cake_restore_shards has loaded them");
    return cake__outcome_deliver(&result, err, outcome);
}

int cake_restore(const cake_restore_options_t *options, cake_cluster_outcome_t *outcome)
{
    return cake__restore(options, 0, outcome);
}

int cake__read_stored_choices(cake_storage_t *registers, unsigned *voters, bool *is_paused)
{
    const char *const name = CAKE__RECORD_NAME;
    cake__record_t record;
    cake_doc_t *doc;
    cake_slice_t value;
    int err = cake__registers_read_stored(registers, name, name + strlen(name) + 1, &doc, &value);
    err = err == 0 && !cake__record_decode(value, &record) ? CAKE_ECORRUPT : err;
    if (err == 0) {
        *voters = record.replicas;
        *is_paused = record.is_paused;
    }
    cake_doc_free(doc);
    return err == CAKE_ENOTFOUND || err == CAKE_EUNAVAILABLE ? 0 : err;
}

static int note_joined(void *has_joined, cake_slice_t name, cake_slice_t value)
{
    *(bool *)has_joined |= name.len == strlen(CAKE_JOINED_META);
    return 0;
}

int cake_storage_mark_copy(cake_storage_t *storage)
{
    const cake_meta_write_t mark = {cake__slice_str(CAKE_JOINED_META), cake__slice_str(CAKE_JOINED_IN_COPY)};
    bool has_joined = false;
    const int err =
        storage == NULL ? CAKE_EINVAL : storage->ops->metas(storage, 0, mark.name, note_joined, &has_joined);
    if (err != 0 || !has_joined)
        return err != 0 ? err : CAKE_ENOTJOINED;
    return storage->ops->write(storage, &(cake_batch_t){.metas = &mark, .meta_count = 1});
}

int cake_store_find_shards(cake_storage_t *storage)
{
    return storage == NULL ? CAKE_EINVAL : cake__store_find_plan(storage);
}

static int note_row(void *has_log, const cake_row_t *row)
{
    *(bool *)has_log = true;
    return 0;
}

int cake__backup_has_log(cake_storage_t *wal, bool *has_log)
{
    *has_log = false;
    return wal->ops->scan(wal, cake__slice_str(CAKE__WAL), &(cake_scan_t){.limit = 1}, note_row, has_log);
}
