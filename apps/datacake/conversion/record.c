#include "conversion/record.h"

#include "conversion/private_port.h"
#include "datadir/for_server.h"

#include <errno.h>
#include <stdio.h>

#include <datacake/backup.h>

#define ADVICE_MAX      256u
#define STORED_NAME_MAX 24u

typedef struct databases {
    const cake_redis_db_t *list;
    size_t count;
    uint32_t consistent;
    uint32_t with_records; /* Bit N is set if the keyspace of database N has live records in the store. */
    uint32_t were_strong;
} databases_t;

/* ---- The old modes in the settings ------------------------------------------------------------------------------- */

static const char *format_stored_name(unsigned db, char name[STORED_NAME_MAX])
{
    (void)snprintf(name, STORED_NAME_MAX, "old-mode.%u", db);
    return name;
}

static const char *find_stored_mode(const json_t *values, unsigned db)
{
    char name[STORED_NAME_MAX];
    return json_string_value(json_object_get(values, format_stored_name(db, name)));
}

bool record_store_mode(json_t *values, unsigned db, const char *mode)
{
    char name[STORED_NAME_MAX];
    (void)json_object_del(values, format_stored_name(db, name));
    return mode == NULL || json_object_set_new(values, name, json_string(mode)) == 0;
}

void record_read_stored_modes(mode_record_t *record, const json_t *values)
{
    uint32_t dbs[2] = {0};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const char *mode = find_stored_mode(values, db);
        if (mode != NULL)
            dbs[strcmp(mode, "strong") == 0] |= 1u << db;
    }
    record->stored_data = dbs[false];
    record->stored_strong = dbs[true];
    record->checks_prefixes = json_object_get(values, CHECKS_PREFIXES) != NULL;
}

const char *record_stored_mode(const mode_record_t *record, unsigned db)
{
    return (record->stored_strong >> db & 1) != 0 ? "strong" : (record->stored_data >> db & 1) != 0 ? "data" : NULL;
}

int record_release_converted(const http_options_t *node, const json_t *values, uint32_t dbs)
{
    const uint32_t held = cake_redis_held_dbs(node->redis) & dbs;
    int err = 0;
    for (unsigned db = 0; err == 0 && db < CAKE_REDIS_DBS_MAX; db++) {
        const char *mode = record_stored_mode(node->modes, db);
        if ((held >> db & 1) != 0 && mode != NULL && find_stored_mode(values, db) == NULL)
            err = record_change(node, strcmp(mode, "strong") == 0 ? CHANGE_FROM_REGISTERS : CHANGE_FROM_STORE, db);
    }
    return err;
}

/* ---- Hidden keys ------------------------------------------------------------------------------------------------- */

static void note_keyspace(void *arg, const cake_keyspace_info_t *info)
{
    databases_t *dbs = arg;
    for (size_t i = 0; i < dbs->count; i++) {
        if (info->live > 0 && strcmp(info->name, dbs->list[i].keyspace) == 0)
            dbs->with_records |= 1u << dbs->list[i].number;
    }
}

static int find_keys(databases_t *dbs, const char *dir, cake_store_t *store)
{
    const int err = dir == NULL ? 0 : cake__datadir_read_dbs(dir, CAKE__DATADIR_STRONG, &dbs->were_strong);
    return err != 0 ? err : cake_store_keyspace_info(store, note_keyspace, dbs);
}

static int note_registers(cake_storage_t *storage, const cake_redis_db_t *db, const char *prefix, uint32_t *dbs)
{
    const int err = cake_registers_find_stored(storage, db->keyspace, cake_slice_str(prefix));
    *dbs |= (uint32_t)(err == 0) << db->number;
    return err == CAKE_ENOTFOUND ? 0 : err;
}

int record_find_registers(mode_record_t *record, cake_storage_t *storage, const redis_flags_t *redis)
{
    int err = 0;
    for (const cake_redis_db_t *db = redis->dbs; err == 0 && db < redis->dbs + redis->db_count; db++) {
        if ((redis->consistent_dbs >> db->number & 1) == 0)
            continue;
        err = note_registers(storage, db, "", &record->with_registers);
        for (size_t i = 0; err == 0 && i < redis->prefix_count; i++)
            err = note_registers(storage, db, redis->prefixes[i], &record->with_prefixed_registers);
    }
    return err;
}

/* The node's copy of the registers can be outdated, and the settings keep an old mode a little longer than necessary.
 * Both therefore count only for the databases in `unconverted`. */
static void add_unconverted(databases_t *dbs, const mode_record_t *record, uint32_t unconverted)
{
    const uint32_t stored_data = record->stored_data & unconverted, stored_strong = record->stored_strong & unconverted;
    dbs->with_records = (dbs->with_records | stored_data) & ~stored_strong;
    dbs->were_strong |= stored_strong;
    const uint32_t unexplained = unconverted & ~dbs->with_records & ~dbs->were_strong;
    dbs->with_records |= unexplained & record->with_prefixed_registers;
    dbs->were_strong |= unexplained & record->with_registers & ~record->with_prefixed_registers;
}

/* Returns the mode that has keys which the clients of the database do not see, or NULL. */
static const char *find_hidden_mode(const databases_t *dbs, const cake_redis_db_t *db, char advice[ADVICE_MAX])
{
    const bool is_consistent = (dbs->consistent >> db->number & 1) != 0;
    const char *mode = NULL;
    if ((dbs->with_records >> db->number & 1) != 0 && (is_consistent || db->is_strong))
        mode = "data";
    else if ((dbs->were_strong >> db->number & 1) != 0 && !db->is_strong)
        mode = "strong";
    else
        return NULL;
    if (is_consistent)
        snprintf(advice, ADVICE_MAX,
                 "Run datacake convert %u --from %s to move them. To use the keys in their mode instead, restart the "
                 "nodes with --redis-db %u=%s. If a conversion has just finished, wait until the nodes have deleted "
                 "the old keys",
                 db->number, mode, db->number, mode);
    else
        snprintf(advice, ADVICE_MAX,
                 "Restart the nodes with --redis-db %u=%s to use them. To move them, see: datacake help convert",
                 db->number, mode);
    return mode;
}

static int update_file(const char *dir, const char *name, uint32_t added, uint32_t removed)
{
    uint32_t listed = 0;
    const int err = dir == NULL ? 0 : cake__datadir_read_dbs(dir, name, &listed);
    const uint32_t wanted = (listed | added) & ~removed;
    return err != 0 || dir == NULL || wanted == listed ? err : cake__datadir_write_dbs(dir, name, wanted);
}

/* A database that was consistent before is not held, because a wrongly started node can replicate records to every
 * node. A held database is not recorded, so the node can return to the previous mode. */
int record_start(const args_t *args, const char *dir, cake_store_t *store, const mode_record_t *record,
                 redis_flags_t *redis, const log_t *log)
{
    databases_t dbs = {redis->dbs, redis->db_count, redis->consistent_dbs};
    uint32_t were_consistent = 0, strong = 0;
    int err = find_keys(&dbs, dir, store);
    if (err == 0 && dir != NULL)
        err = cake__datadir_read_dbs(dir, CAKE__DATADIR_CONSISTENT, &were_consistent);
    add_unconverted(&dbs, record, ~were_consistent);
    for (size_t i = 0; err == 0 && i < dbs.count; i++) {
        char advice[ADVICE_MAX];
        const uint32_t bit = 1u << dbs.list[i].number;
        const char *mode = find_hidden_mode(&dbs, &dbs.list[i], advice);
        strong |= dbs.list[i].is_strong && mode == NULL ? bit : 0;
        redis->held_dbs |= record->checks_prefixes && !dbs.list[i].is_strong ? bit & ~dbs.consistent : 0;
        if (mode == NULL)
            continue;
        redis->held_dbs |= bit & dbs.consistent & ~were_consistent;
        if (record_stored_mode(record, dbs.list[i].number) != NULL)
            log_line(log, CAKE_LOG_INFO, "Redis database %u waits for its keys from mode %s", dbs.list[i].number, mode);
        else
            log_line(log, CAKE_LOG_WARN, "Redis database %u %s the keys that it had in mode %s. %s", dbs.list[i].number,
                     (redis->held_dbs & dbs.consistent & bit) != 0 ? "rejects commands, because it lacks" : "lacks",
                     mode, advice);
    }
    if (err == 0)
        err = update_file(dir, CAKE__DATADIR_CONSISTENT, dbs.consistent & ~redis->held_dbs,
                          redis->stored_dbs & ~dbs.consistent);
    if (err == 0)
        err = update_file(dir, CAKE__DATADIR_STRONG, strong, 0);
    if (err == 0)
        return 0;
    return fail(args, EXIT_OTHER,
                "cannot update the files " CAKE__DATADIR_CONSISTENT " and " CAKE__DATADIR_STRONG " in %s: %s",
                dir == NULL ? "memory" : dir, err == CAKE_EIO ? strerror(errno) : cake_strerror(err));
}

int record_removals(const http_options_t *node, const redis_modes_t *next)
{
    uint32_t removed = 0;
    for (size_t i = 0; i < node->redis_modes->db_count; i++) {
        const cake_redis_db_t *db = &node->redis_modes->dbs[i];
        removed |= (uint32_t)(db->is_strong && redis_modes_find(next, db->number) == NULL) << db->number;
    }
    return update_file(node->data_dir, CAKE__DATADIR_STRONG, 0, removed);
}

int record_change(const http_options_t *node, mode_change_t change, unsigned db)
{
    if (change == CHANGE_DELETING_SOURCE) {
        atomic_fetch_add(&node->modes->deletions, 1);
        return 0;
    }
    if (change == CHANGE_OPEN_SHARDS)
        return replica_port_open(node, db);
    if (change == CHANGE_CLOSE_SHARDS || change == CHANGE_TO_STORE) /* The Redis port serves the keyspace next. */
        replica_port_close(node);
    if (change == CHANGE_CLOSE_SHARDS)
        return 0;
    const uint32_t bit = 1u << db & node->redis_modes->consistent_dbs;
    const bool is_consistent = change == CHANGE_FROM_STORE || change == CHANGE_FROM_REGISTERS;
    int err = update_file(node->data_dir, CAKE__DATADIR_STRONG, change == CHANGE_TO_REGISTERS ? bit : 0,
                          change == CHANGE_FROM_REGISTERS ? 1u << db : 0);
    if (err == 0)
        err = update_file(node->data_dir, CAKE__DATADIR_CONSISTENT, is_consistent ? bit : 0,
                          is_consistent ? 0 : 1u << db);
    if (err == 0)
        cake_redis_release_dbs(node->redis, bit);
    return err;
}

static databases_t examine_running(const http_options_t *node, uint32_t held)
{
    const redis_modes_t *modes = node->redis_modes;
    databases_t dbs = {modes->dbs, modes->db_count, modes->consistent_dbs};
    if (dbs.count > 0)
        (void)find_keys(&dbs, node->data_dir, node->store);
    add_unconverted(&dbs, node->modes, held);
    return dbs;
}

/* The keys of a held database may have expired since the start. */
const char *record_awaited_mode(const http_options_t *node, unsigned db)
{
    const uint32_t held = cake_redis_held_dbs(node->redis);
    if ((held >> db & 1) == 0)
        return record_stored_mode(node->modes, db);
    const databases_t dbs = examine_running(node, held);
    return ((dbs.were_strong & ~dbs.with_records) >> db & 1) != 0 ? "strong" : "data";
}

json_t *record_report(const http_options_t *node, bool is_converting)
{
    const uint32_t held = cake_redis_held_dbs(node->redis) & node->redis_modes->consistent_dbs;
    const databases_t dbs = examine_running(node, held);
    uint32_t served = 0;
    json_t *hidden = json_array();
    for (size_t i = 0; i < dbs.count; i++) {
        char advice[ADVICE_MAX];
        const unsigned db = dbs.list[i].number;
        const char *mode = find_hidden_mode(&dbs, &dbs.list[i], advice);
        served |= 1u << db;
        if (mode != NULL && record_stored_mode(node->modes, db) != NULL)
            snprintf(advice, sizeof advice,
                     "If datacake config is no longer running, run: datacake config set db.%u MODE", db);
        if (mode == NULL && (held >> db & 1) != 0) { /* The keys have expired since the start. */
            mode = "data";
            snprintf(advice, sizeof advice, "Run datacake convert %u --from data to open the database", db);
        }
        if (mode != NULL)
            json_array_append_new(hidden, json_pack("{s:i,s:s,s:s,s:b}", "db", (int)db, "mode", mode, "advice", advice,
                                                    "is_held", (held >> db & 1) != 0));
    }
    return json_pack("{s:b,s:i,s:b,s:o}", "checks_prefixes", (bool)node->modes->checks_prefixes, "other_dbs",
                     (int)(served & ~dbs.consistent), "is_converting", is_converting, "hidden", hidden);
}
