#include "lmdb/lmdb.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/bytes.h"
#include "disk/copy.h"

static int lane_path(const char *dir, unsigned lane, char out[CAKE__PATH_MAX])
{
    char name[32];
    snprintf(name, sizeof name, "lane-%03u.mdb", lane);
    return cake__path_join(out, dir, name);
}

/* ---- check and backup -------------------------------------------------------------------------------------------- */

/* Every row is reached through rows, and every long one by its id as well. */
typedef struct tally {
    cake__table_ref_t ref;
    bool is_opening; /* The pages have just been checked, so equal sums prove that the lookups by id work. */
    size_t rows, large_rows;
    uint64_t ids_sum; /* of the rows that need an entry in ids */
    uint8_t key[CAKE_KEY_MAX];
    const char *problem;
} tally_t;

static int check_row(void *arg, const cake_row_t *row)
{
    tally_t *tally = arg;
    cake__lmdb_row_t same;
    tally->rows++;
    if (cake_id_holds_key(&row->id))
        return 0;
    const bool is_large = row->key.len >= CAKE__LMDB_DIRECT_MAX;
    tally->large_rows += is_large;
    tally->ids_sum += is_large ? 0 : cake__lmdb_id_hash(tally->ref.keyspace, row->id.bytes, row->key);
    if (tally->is_opening && !is_large)
        return 0;
    int code = is_large ? cake__lmdb_get_row(&tally->ref, row->key, &same) : 0;
    if (code == 0)
        code = cake__lmdb_fetch_row(&tally->ref, &row->id, tally->key, &same);
    if (code == 0 && cake__slice_equal(same.row.key, row->key))
        return 0;
    tally->problem = "a document with a long key cannot be found by its ID";
    return CAKE_ECORRUPT;
}

static int sum_ids(const cake__table_ref_t *ref, uint64_t *sum)
{
    MDB_cursor *cursor;
    MDB_val place, key;
    int code = mdb_cursor_open(ref->txn, ref->lane->tables[CAKE__TABLE_IDS], &cursor);
    if (code != 0)
        return code;
    while ((code = mdb_cursor_get(cursor, &place, &key, MDB_NEXT)) == 0 && place.mv_size == CAKE__LATE_HEAD)
        *sum += cake__lmdb_id_hash(cake__load_be(place.mv_data, 4), (uint8_t *)place.mv_data + 4, cake__val_slice(key));
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? cake__late_sum(ref, sum) : code == 0 ? MDB_CORRUPTED : code;
}

/* How many keyspaces have rows, whatever their names. */
static int count_keyspaces(const cake__table_ref_t *ref, size_t *count)
{
    MDB_cursor *cursor;
    MDB_val key, value;
    *count = 0;
    int code = mdb_cursor_open(ref->txn, ref->lane->tables[CAKE__TABLE_ROWS], &cursor);
    if (code != 0)
        return code;
    for (uint64_t next = 0; next <= UINT32_MAX && code == 0; ++*count) {
        uint8_t bytes[4];
        cake__store_be(bytes, next, 4);
        key = cake__val(bytes, sizeof bytes);
        code = mdb_cursor_get(cursor, &key, &value, MDB_SET_RANGE);
        if (code != 0)
            break;
        code = key.mv_size > 4 ? 0 : MDB_CORRUPTED;
        next = code == 0 ? cake__load_be(key.mv_data, 4) + 1 : 0;
    }
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? 0 : code;
}

static int check_keyspaces(cake__lmdb_lane_t *lane, tally_t *tally)
{
    MDB_cursor *cursor;
    MDB_val name, number;
    size_t named = 0, count = 0;
    int from_fn = 0, code = mdb_cursor_open(tally->ref.txn, lane->tables[CAKE__TABLE_NAMES], &cursor);
    if (code != 0)
        return code;
    while ((code = mdb_cursor_get(cursor, &name, &number, MDB_NEXT)) == 0 && from_fn == 0) {
        size_t before = tally->rows;
        tally->ref.keyspace = number.mv_size == 4 ? (uint32_t)cake__load_le(number.mv_data, 4) : 0;
        code = cake__lmdb_each_row(&tally->ref, cake__slice(NULL, 0), check_row, tally, &from_fn);
        if (code != 0)
            break;
        named += tally->rows > before;
    }
    mdb_cursor_close(cursor);
    if (from_fn != 0 || code != MDB_NOTFOUND)
        return from_fn != 0 ? MDB_CORRUPTED : code;
    code = count_keyspaces(&tally->ref, &count);
    if (code == 0 && count != named)
        tally->problem = "some documents belong to a keyspace that has no name";
    return tally->problem != NULL ? MDB_CORRUPTED : code;
}

static int check_metas(const cake__table_ref_t *ref)
{
    MDB_cursor *cursor;
    MDB_val name, value;
    int code = mdb_cursor_open(ref->txn, ref->lane->tables[CAKE__TABLE_METAS], &cursor);
    if (code != 0)
        return code;
    while ((code = mdb_cursor_get(cursor, &name, &value, MDB_NEXT)) == 0 && name.mv_size <= CAKE__META_NAME_MAX)
        ;
    mdb_cursor_close(cursor);
    return code == MDB_NOTFOUND ? 0 : code == 0 ? MDB_CORRUPTED : code;
}

/* At opening, the check reads no values. */
static int check_lane(cake__lmdb_lane_t *lane, bool is_opening, char *report, size_t size)
{
    cake__lmdb_reader_t *reader;
    MDB_stat large;
    uint64_t ids_sum = 0;
    int err = cake__lmdb_reader_take_long(lane, &reader);
    if (err != 0)
        return err;
    tally_t tally = {.ref = {lane, reader->txn, 0, NULL}, .is_opening = is_opening};
    int code = check_keyspaces(lane, &tally);
    if (code == 0)
        code = check_metas(&tally.ref);
    if (code == 0)
        code = mdb_stat(reader->txn, lane->tables[CAKE__TABLE_LARGE], &large);
    if (code == 0)
        code = sum_ids(&tally.ref, &ids_sum);
    if (code == 0 && (ids_sum != tally.ids_sum || large.ms_entries != tally.large_rows)) {
        tally.problem =
            is_opening ? "the ID index does not match the documents" : "the ID index has entries without a document";
        code = MDB_CORRUPTED;
    }
    if (code == 0 &&
        (code = cake__lmdb_verify_checksums(lane, reader->txn, &lane->storage->verifier, !is_opening)) == MDB_CORRUPTED)
        tally.problem = CAKE__CHECKSUM_MISMATCH;
    cake__lmdb_reader_give(reader);
    if (code != 0 && size > 0)
        snprintf(report, size, "%s: %s", lane->path, tally.problem != NULL ? tally.problem : mdb_strerror(code));
    return cake__lmdb_err(code);
}

static int lmdb_check(cake_storage_t *storage, char *report, size_t size)
{
    cake__lmdb_t *lmdb = cake__lmdb_of(storage);
    int err = 0;
    if (size > 0)
        report[0] = '\0';
    for (unsigned i = 0; i < lmdb->lane_count && err == 0; i++)
        err = check_lane(&lmdb->lanes[i], false, report, size);
    return err;
}

static int copy_env(MDB_env *env, unsigned lane, const char *dir, cake__verifier_t *verifier)
{
    const cake_log_t *log = verifier->log;
    char path[CAKE__PATH_MAX], draft[CAKE__PATH_MAX];
    int err = lane_path(dir, lane, path);
    int len = snprintf(draft, sizeof draft, "%s.new", path);
    if (err != 0 || len < 0 || (size_t)len >= sizeof draft)
        return CAKE_ETOOBIG;
    int code = mdb_env_copy2(env, draft, MDB_CP_COMPACT);
    if (code == 0 && chmod(draft, CAKE__FILE_MODE) != 0) /* until now nobody else could enter the directory */
        code = errno;
    if (code == 0)
        code = cake__lmdb_mark_copy(draft, verifier);
    if (code != 0) {
        cake__log(log, CAKE_LOG_ERROR, "%s: %s", draft, mdb_strerror(code));
        return cake__lmdb_err(code);
    }
    return cake__file_publish(dir, draft, path, log);
}

static int backup_lane(cake__lmdb_lane_t *lane, const char *dir)
{
    cake__lmdb_reader_t *reader; /* so that the map stays where it is */
    int err = cake__lmdb_reader_take_long(lane, &reader);
    if (err != 0)
        return err;
    err = copy_env(lane->env, lane->number, dir, &lane->storage->verifier);
    cake__lmdb_reader_give(reader);
    return err;
}

static int lmdb_backup(cake_storage_t *storage, const char *dir)
{
    cake__lmdb_t *lmdb = cake__lmdb_of(storage);
    cake__copy_t copy;
    int err = cake__copy_begin(&copy, dir, &lmdb->log);
    if (err != 0)
        return err;
    for (unsigned i = 0; i < lmdb->lane_count && err == 0; i++)
        err = backup_lane(&lmdb->lanes[i], copy.draft);
    return cake__copy_end(&copy, err, &lmdb->log);
}

/* ---- the rest of the interface ----------------------------------------------------------------------------------- */

static unsigned lmdb_lanes(cake_storage_t *storage)
{
    return cake__lmdb_of(storage)->lane_count;
}

static unsigned lmdb_lane_of(cake_storage_t *storage, cake_slice_t keyspace)
{
    return cake__lane_of(keyspace, cake__lmdb_of(storage)->lane_count);
}

static int lmdb_keyspaces(cake_storage_t *storage, cake_name_fn fn, void *arg)
{
    return cake__names_each(&cake__lmdb_of(storage)->names, fn, arg);
}

static void lmdb_close(cake_storage_t *storage)
{
    cake__lmdb_t *lmdb = cake__lmdb_of(storage);
    cake_alloc_t alloc = lmdb->alloc;
    for (unsigned i = 0; i < lmdb->lane_count; i++) {
        cake__shrinker_destroy(&lmdb->lanes[i].shrinker);
        cake__lmdb_env_close(&lmdb->lanes[i]);
        cake__lmdb_readers_destroy(&lmdb->lanes[i]);
        cake__late_free(&lmdb->lanes[i]);
    }
    cake__names_free(&lmdb->names);
    cake__dir_unlock(&lmdb->lock);
    cake__free(&alloc, lmdb);
}

static const cake_storage_ops_t lmdb_ops = {
    .version = CAKE_STORAGE_VERSION,
    .flags = CAKE_STORAGE_CONCURRENT_READS | CAKE_STORAGE_WRITES_ANYWHERE,
    .lanes = lmdb_lanes,
    .lane_of = lmdb_lane_of,
    .write = cake__lmdb_write,
    .get = cake__lmdb_get,
    .fetch = cake__lmdb_fetch,
    .scan = cake__lmdb_scan,
    .metadata = cake__lmdb_metadata,
    .keyspaces = lmdb_keyspaces,
    .metas = cake__lmdb_metas,
    .check = lmdb_check,
    .close = lmdb_close,
    .backup = lmdb_backup,
};

/* ---- opening --------------------------------------------------------------------------------------------------------
 * Lane 0 is made last, so in a directory without it nothing was ever written: its other files are made again. Files
 * that hold documents are never replaced. */

/* A map that is large enough never has to move, and so no write waits for a long read. It takes no memory. */
static uint64_t choose_map_bytes(const cake__lmdb_settings_t *settings)
{
    struct rlimit limit;
    if (settings->given.map_bytes != 0)
        return settings->given.map_bytes;
    bool has_plenty = sizeof(size_t) > 4 && getrlimit(RLIMIT_AS, &limit) == 0 && limit.rlim_cur == RLIM_INFINITY;
    return has_plenty ? 64 * CAKE__LMDB_MAP_BYTES : CAKE__LMDB_MAP_BYTES;
}

static cake__lmdb_t *new_storage(const char *dir, const cake__lmdb_settings_t *settings, unsigned lanes)
{
    const cake_alloc_t *alloc = cake__alloc_or_default(settings->given.alloc);
    cake__lmdb_t *lmdb = cake__calloc(alloc, 1, sizeof *lmdb + lanes * sizeof lmdb->lanes[0]);
    if (lmdb == NULL)
        return NULL;
    lmdb->base.ops = &lmdb_ops;
    lmdb->alloc = *alloc;
    lmdb->is_relaxed = settings->given.lose_last_writes_on_power_cut;
    lmdb->map_bytes = choose_map_bytes(settings);
    lmdb->late_least = settings->late_least;
    lmdb->lock = CAKE__DIR_UNLOCKED;
    lmdb->lane_count = lanes;
    if (settings->given.log != NULL)
        lmdb->log = *settings->given.log;
    snprintf(lmdb->dir, sizeof lmdb->dir, "%s", dir);
    cake__names_init(&lmdb->names, &lmdb->alloc);
    lmdb->verifier = (cake__verifier_t){settings->given.omits_checksums, lmdb->dir, &lmdb->log, NULL};
    for (unsigned i = 0; i < lanes; i++) {
        lmdb->lanes[i].storage = lmdb;
        lmdb->lanes[i].number = i;
        cake__lmdb_readers_init(&lmdb->lanes[i]);
        cake__late_init(&lmdb->lanes[i]);
        cake__shrinker_init(&lmdb->lanes[i].shrinker);
    }
    return lmdb;
}

static int open_lane(cake__lmdb_t *lmdb, unsigned number, unsigned *lanes, bool checks_pages)
{
    cake__lmdb_lane_t *lane = &lmdb->lanes[number];
    int err = lane_path(lmdb->dir, number, lane->path);
    return err != 0 ? err : cake__lmdb_env_open(lane, lanes, checks_pages);
}

static int check_unfinished(const char *dir, const char *path, unsigned number, const cake__lmdb_settings_t *settings)
{
    cake__lmdb_t *lmdb;
    cake__lmdb_lane_t *lane;
    cake__lmdb_reader_t *reader = NULL;
    MDB_stat names = {0}, metas = {0};
    unsigned lanes = 0;
    if (!cake__path_exists(path))
        return 0;
    lmdb = new_storage(dir, settings, number + 1);
    if (lmdb == NULL)
        return CAKE_ENOMEM;
    lane = &lmdb->lanes[number];
    int err = open_lane(lmdb, number, &lanes, true);
    if (err == 0)
        err = cake__lmdb_reader_take(lane, &reader);
    if (err == 0) {
        err = cake__lmdb_err(mdb_stat(reader->txn, lane->tables[CAKE__TABLE_NAMES], &names));
        if (err == 0)
            err = cake__lmdb_err(mdb_stat(reader->txn, lane->tables[CAKE__TABLE_METAS], &metas));
        cake__lmdb_reader_give(reader);
    }
    if (err == 0 && names.ms_entries + metas.ms_entries != 0) {
        cake__log(&lmdb->log, CAKE_LOG_ERROR, "%s has documents, but lane-000.mdb is missing", path);
        err = CAKE_ECORRUPT;
    }
    lmdb_close(&lmdb->base);
    return err == 0 && unlink(path) != 0 ? CAKE_EIO : err;
}

static int make_files(const char *dir, const cake__lmdb_settings_t *settings)
{
    char path[CAKE__PATH_MAX];
    int err = cake__dir_refuse_other(dir, "lane-000.sqlite", settings->given.log);
    for (unsigned i = CAKE_STORAGE_LANES_MAX; i > 1 && err == 0; i--) {
        err = lane_path(dir, i - 1, path);
        if (err == 0)
            err = check_unfinished(dir, path, i - 1, settings);
    }
    unsigned lanes = settings->given.lanes == 0 ? 1 : settings->given.lanes;
    for (unsigned i = lanes; i > 0 && err == 0; i--) {
        err = lane_path(dir, i - 1, path);
        if (err == 0)
            err = cake__lmdb_make(dir, path, i - 1, lanes, settings->given.log);
    }
    return err;
}

/* The number of lanes, in a directory that has been made if need be. */
static int settle_dir(const char *dir, const cake__lmdb_settings_t *settings, unsigned *lanes)
{
    char path[CAKE__PATH_MAX];
    int err = lane_path(dir, 0, path);
    if (err == 0 && !cake__path_exists(path))
        err = make_files(dir, settings);
    if (err != 0)
        return err;
    cake__lmdb_t *lmdb = new_storage(dir, settings, 1);
    if (lmdb == NULL)
        return CAKE_ENOMEM;
    *lanes = 0;
    err = open_lane(lmdb, 0, lanes, true);
    lmdb_close(&lmdb->base);
    if (err == 0 && settings->given.lanes != 0 && *lanes != settings->given.lanes) {
        cake__log(settings->given.log, CAKE_LOG_ERROR, "%s was created with %u lanes and cannot be opened with %u", dir,
                  *lanes, settings->given.lanes);
        err = CAKE_ECONFLICT;
    }
    return err;
}

static int check_at_opening(cake__lmdb_lane_t *lane)
{
    char report[sizeof lane->path + 128] = "";
    const int err = check_lane(lane, true, report, sizeof report);
    if (report[0] != '\0')
        cake__log(&lane->storage->log, CAKE_LOG_ERROR, "%s", report);
    return err;
}

static int open_lanes(const char *dir, const cake__lmdb_settings_t *settings, unsigned lanes,
                      const cake__dir_lock_t *lock, cake_storage_t **storage)
{
    cake__lmdb_t *lmdb = new_storage(dir, settings, lanes);
    if (lmdb == NULL)
        return CAKE_ENOMEM;
    int err = 0;
    for (unsigned i = 0; i < lanes && err == 0; i++) {
        unsigned count = lanes;
        err = open_lane(lmdb, i, &count, i > 0); /* settle_dir has checked the pages of lane 0. */
        if (err == 0)
            err = cake__lmdb_load_names(&lmdb->lanes[i]);
        if (err == 0)
            err = cake__reserve_open(&lmdb->lanes[i].reserve, dir, i);
        if (err == 0)
            cake__lmdb_env_grow_ahead(&lmdb->lanes[i]); /* the map of a large file ends where the file does */
        if (err == 0)
            err = lmdb->verifier.is_off ? cake__lmdb_remove_checksums(&lmdb->lanes[i])
                                        : check_at_opening(&lmdb->lanes[i]);
    }
    if (err != 0) {
        lmdb_close(&lmdb->base);
        return err;
    }
    for (cake__lmdb_lane_t *lane = lmdb->lanes; lane < lmdb->lanes + lanes && !settings->given.never_shrinks; lane++)
        cake__shrinker_start(&lane->shrinker, &cake__lmdb_shrinker_ops, lane, lane->path, &lmdb->log);
    lmdb->lock = *lock;
    *storage = &lmdb->base;
    return 0;
}

static int open_dir(const char *dir, const cake__lmdb_settings_t *settings, const cake__dir_lock_t *lock,
                    cake_storage_t **storage)
{
    unsigned lanes;
    int err = settle_dir(dir, settings, &lanes);
    return err != 0 ? err : open_lanes(dir, settings, lanes, lock, storage);
}

/* LMDB knows the readers of a process by locks that the process loses when it opens the files a second time. So a
 * storage and a copy both keep dir/lock open, as fd, and first look whether this process has it open once more. */
static int refuse_second_use(int fd, const char *dir, const cake_log_t *log)
{
    struct stat lock, info;
    const struct dirent *entry;
    unsigned count = 0;
    DIR *mine = fstat(fd, &lock) == 0 ? opendir("/proc/self/fd") : NULL;
    if (mine == NULL)
        return 0;
    while ((entry = readdir(mine)) != NULL)
        count += fstatat(dirfd(mine), entry->d_name, &info, 0) == 0 && info.st_ino == lock.st_ino &&
                 info.st_dev == lock.st_dev;
    closedir(mine);
    if (count <= 1)
        return 0;
    cake__log(log, CAKE_LOG_ERROR, "this process already has %s open, or is copying it", dir);
    return CAKE_EBUSY;
}

int cake__lmdb_open(const char *dir, const cake__lmdb_settings_t *settings, cake_storage_t **storage)
{
    cake__dir_lock_t lock;
    *storage = NULL;
    if (dir == NULL || dir[0] == '\0' || settings->given.lanes > CAKE_STORAGE_LANES_MAX)
        return CAKE_EINVAL;
    int err = cake__lmdb_check_library(settings->given.log);
    if (err != 0 || (err = cake__dir_lock(dir, settings->given.log, &lock)) != 0)
        return err;
    err = refuse_second_use(lock.file, dir, settings->given.log);
    if (err == 0)
        err = open_dir(lock.path, settings, &lock, storage);
    /* A lock file beside each lane needs a page: on a full disk in the room of the reserves. */
    if (err == CAKE_ENOSPC && cake__reserves_give_up(dir))
        err = open_dir(lock.path, settings, &lock, storage);
    if (err != 0)
        cake__dir_unlock(&lock);
    return err;
}

int cake_lmdb_open(const char *dir, const cake_lmdb_options_t *given, cake_storage_t **storage)
{
    cake__lmdb_settings_t settings = {.given = CAKE_LMDB_OPTIONS_INIT};
    if (storage == NULL)
        return CAKE_EINVAL;
    *storage = NULL;
    if (given != NULL && cake__options_copy(&settings.given, sizeof settings.given, given) != 0)
        return CAKE_EINVAL;
    if (settings.given.log == NULL)
        settings.given.log = &cake__log_default;
    return cake__lmdb_open(dir, &settings, storage);
}

/* ---- copying the files of another process ------------------------------------------------------------------------ */

static int copy_lane(const char *from, unsigned number, const char *draft, const cake_log_t *log, unsigned *lanes)
{
    char path[CAKE__PATH_MAX];
    MDB_env *env = NULL;
    int err = lane_path(from, number, path);
    if (err == 0)
        err = cake__lmdb_recognise(path, log);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
    err = cake__lmdb_open_for_copy(path, &env, lanes, log);
    if (err == 0)
        err = copy_env(env, number, draft, &(cake__verifier_t){.dir = from, .log = log});
    if (env != NULL)
        mdb_env_close(env);
    return err;
}

/* dir/lock, which a backup does not have yet. -1 where nothing can be written: nobody opens a storage there. */
static int open_lock(const char *dir)
{
    char path[CAKE__PATH_MAX];
    if (cake__path_join(path, dir, "lock") != 0)
        return -1;
    if (!cake__path_exists(path)) /* the file says that its directory is on the disk */
        (void)cake__dir_make(dir, NULL);
    return open(path, O_RDONLY | O_CREAT | O_CLOEXEC, CAKE__FILE_MODE);
}

/* On a read-only mount, LMDB cannot register a reader, so a writer on another mount would reuse the pages that are
 * being copied. The shared lock, which ends with the descriptor, excludes such a writer. */
static int exclude_hidden_writer(int fd, const char *dir, const cake_log_t *log)
{
    struct statvfs mount;
    if (fstatvfs(fd, &mount) != 0 || (mount.f_flag & ST_RDONLY) == 0 || flock(fd, LOCK_SH | LOCK_NB) == 0 ||
        errno != EWOULDBLOCK)
        return 0;
    cake__log(log, CAKE_LOG_ERROR,
              "%s is mounted read-only, and LMDB cannot copy files that are in use through such a mount; mount the "
              "directory writable, or stop its node",
              dir);
    return CAKE_EBUSY;
}

int cake_lmdb_copy(const char *from, const char *to, const cake_log_t *log)
{
    char first[CAKE__PATH_MAX];
    cake__copy_t copy;
    unsigned lanes = 1;
    int err = lane_path(from, 0, first);
    if (err == 0 && !cake__path_exists(first))
        return CAKE_ENOTFOUND;
    if (err == 0)
        err = cake__lmdb_check_library(log);
    if (err == 0)
        err = cake__copy_begin(&copy, to, log);
    if (err != 0)
        return err;
    int fd = open_lock(from);
    err = fd < 0 ? 0 : refuse_second_use(fd, from, log);
    if (err == 0 && fd >= 0)
        err = exclude_hidden_writer(fd, from, log);
    for (unsigned i = 0; i < lanes && err == 0; i++)
        err = copy_lane(from, i, copy.draft, log, &lanes);
    cake__close_fd(&fd);
    return cake__copy_end(&copy, err, log);
}
