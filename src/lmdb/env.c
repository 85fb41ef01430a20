#include "lmdb/lmdb.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/bytes.h"
#include "disk/dir.h"

#define LEAST_BYTES   4096 /* less than the two meta pages of any environment */
#define MAGIC_AT      16   /* in the first page, behind the page header */
#define MAGIC         UINT32_C(0xbeefc0de)
#define MAP_BYTES_MAX (UINT64_C(1) << 46)
#define LOCK_BYTES    4096 /* room for 62 readers: more than there are */
#define PAGE_NUMBER   8    /* bytes at the start of each page */
#define META_BYTES    512  /* more than a meta page has in it, and written by a disk as a whole */

static const char *const table_names[CAKE__TABLES] = {"about", "names", "rows",   "ids",
                                                      "large", "metas", "late-0", "late-1"};

const char *cake__lmdb_table_name(cake__lmdb_table_t table)
{
    return table_names[table];
}

int cake__lmdb_err(int code)
{
    switch (code) {
    case 0:
        return 0;
    case MDB_NOTFOUND:
        return CAKE_ENOTFOUND;
    case MDB_CORRUPTED:
    case MDB_PAGE_NOTFOUND:
    case MDB_INVALID:
    case MDB_INCOMPATIBLE:
        return CAKE_ECORRUPT;
    case MDB_VERSION_MISMATCH:
        return CAKE_EVERSION;
    case MDB_READERS_FULL:
    case MDB_MAP_RESIZED: /* by the process that has it open, while this one began to copy it */
    case EAGAIN:
    case EBUSY:
        return CAKE_EBUSY;
    case MDB_MAP_FULL:
        return CAKE_ENOSPC;
    case MDB_TXN_FULL:
        return CAKE_ETOOBIG;
    case MDB_PANIC:
        return CAKE_EIO;
    default:
        return code > 0 ? cake__err_of_errno(code) : CAKE_EINTERNAL;
    }
}

static int refuse(const char *path, int err, const char *why, const cake_log_t *log)
{
    cake__log(log, CAKE_LOG_ERROR, "%s: %s", path, why);
    return err;
}

/* LMDB 1.0 has another file format, and the backend reads and writes some pages itself (pages.h). */
_Static_assert(MDB_VERSION_MAJOR == 0 && MDB_VERSION_MINOR == 9, "The LMDB backend requires LMDB 0.9.");

int cake__lmdb_check_library(const cake_log_t *log)
{
    int major, minor, patch;
    (void)mdb_version(&major, &minor, &patch);
    if (major == MDB_VERSION_MAJOR && minor == MDB_VERSION_MINOR)
        return 0;
    cake__log(log, CAKE_LOG_ERROR,
              "the program has loaded LMDB %d.%d.%d, whose file format differs from that of LMDB 0.9; the files are "
              "unchanged, so install LMDB 0.9 and try again",
              major, minor, patch);
    return CAKE_EVERSION;
}

int cake__lmdb_recognise(const char *path, const cake_log_t *log)
{
    uint8_t header[MAGIC_AT + 4];
    struct stat info;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        return CAKE_ENOTFOUND;
    if (fd < 0)
        return refuse(path, CAKE_EIO, strerror(errno), log);
    ssize_t got = pread(fd, header, sizeof header, 0);
    bool is_whole = fstat(fd, &info) == 0 && info.st_size >= LEAST_BYTES && got == (ssize_t)sizeof header;
    uint32_t magic = 0;
    close(fd);
    memcpy(&magic, header + MAGIC_AT, is_whole ? 4 : 0); /* LMDB files have the byte order of their machine */
    return magic == MAGIC ? 0 : refuse(path, CAKE_ECORRUPT, "the file is damaged or is not an LMDB file", log);
}

/* LMDB writes to its lock file through a map, which on a disk without room for it would end the process. */
static int make_lock_room(const char *path)
{
    char lock[CAKE__PATH_MAX];
    int len = snprintf(lock, sizeof lock, "%s-lock", path);
    int fd = len > 0 && (size_t)len < sizeof lock ? open(lock, O_RDWR | O_CREAT | O_CLOEXEC, CAKE__FILE_MODE) : -1;
    int code = fd >= 0 ? cake__file_reserve(fd, FALLOC_FL_KEEP_SIZE, LOCK_BYTES) : 0; /* else LMDB says why */
    if (fd >= 0)
        close(fd);
    return code == ENOSPC || code == EDQUOT ? code : 0;
}

static int open_with_map(const char *path, uint64_t map_bytes, unsigned flags, MDB_env **env)
{
    int code = (flags & MDB_NOLOCK) != 0 ? 0 : make_lock_room(path);
    if (code == 0)
        code = mdb_env_create(env);
    if (code != 0)
        return code;
    code = mdb_env_set_maxdbs(*env, CAKE__TABLES);
    if (code == 0)
        code = mdb_env_set_maxreaders(*env, CAKE__LMDB_READERS);
    if (code == 0)
        code = mdb_env_set_mapsize(*env, map_bytes);
    if (code == 0)
        code = mdb_env_open(*env, path, MDB_NOSUBDIR | MDB_NOTLS | flags, CAKE__FILE_MODE);
    if (code != 0) {
        mdb_env_close(*env);
        *env = NULL;
    }
    return code;
}

/* map_bytes 0: as the file says. A system may refuse a large map though no limit tells, and the file may come from one
 * that gave it: a small one does, too, as it grows. */
static int open_env(const char *path, uint64_t map_bytes, unsigned flags, MDB_env **env)
{
    struct stat file;
    int code = open_with_map(path, map_bytes, flags, env);
    if ((code != ENOMEM && code != EINVAL) || stat(path, &file) != 0) /* Valgrind refuses a large map with EINVAL. */
        return code;
    uint64_t small = ((uint64_t)file.st_size / CAKE__LMDB_MAP_BYTES + 1) * CAKE__LMDB_MAP_BYTES;
    return map_bytes == 0 || map_bytes > small ? open_with_map(path, small, flags, env) : code;
}

static int put_number(MDB_txn *txn, MDB_dbi table, const char *name, uint32_t number)
{
    uint8_t bytes[4];
    MDB_val key = cake__val(name, strlen(name)), value = cake__val(bytes, 4);
    cake__store_le(bytes, number, 4);
    return mdb_put(txn, table, &key, &value, 0);
}

int cake__lmdb_env_touch(cake__lmdb_lane_t *lane, MDB_txn *txn)
{
    return cake__lmdb_put_version(txn, lane->tables[CAKE__TABLE_ABOUT], lane->version);
}

int cake__lmdb_put_version(MDB_txn *txn, MDB_dbi about, uint32_t version)
{
    return put_number(txn, about, "version", version);
}

static int get_number(MDB_txn *txn, MDB_dbi table, const char *name, uint32_t *number)
{
    MDB_val key = cake__val(name, strlen(name)), value;
    int code = mdb_get(txn, table, &key, &value);
    if (code != 0)
        return code;
    if (value.mv_size != 4)
        return MDB_CORRUPTED;
    *number = (uint32_t)cake__load_le(value.mv_data, 4);
    return 0;
}

int cake__lmdb_get_version(MDB_txn *txn, MDB_dbi about, uint32_t *version)
{
    const int code = get_number(txn, about, "version", version);
    return code == MDB_NOTFOUND ? MDB_CORRUPTED : code;
}

static int open_table(MDB_txn *txn, cake__lmdb_table_t table, unsigned flags, MDB_dbi *out)
{
    bool has_numbers = table == CAKE__TABLE_LATE_0 || table == CAKE__TABLE_LATE_1;
    return mdb_dbi_open(txn, table_names[table], flags | (has_numbers ? MDB_INTEGERKEY : 0), out);
}

/* ---- making ------------------------------------------------------------------------------------------------------ */

static int fill_new(MDB_env *env, unsigned lane, unsigned lanes)
{
    MDB_txn *txn;
    MDB_dbi tables[CAKE__TABLES];
    int code = mdb_txn_begin(env, NULL, 0, &txn);
    if (code != 0)
        return code;
    for (int i = 0; i < CAKE__TABLES && code == 0; i++)
        code = open_table(txn, (cake__lmdb_table_t)i, MDB_CREATE, &tables[i]);
    if (code == 0)
        code = put_number(txn, tables[CAKE__TABLE_ABOUT], "version", CAKE__LMDB_VERSION);
    if (code == 0)
        code = put_number(txn, tables[CAKE__TABLE_ABOUT], "lane", lane);
    if (code == 0)
        code = put_number(txn, tables[CAKE__TABLE_ABOUT], "lanes", lanes);
    if (code == 0)
        return mdb_txn_commit(txn);
    mdb_txn_abort(txn);
    return code;
}

int cake__lmdb_make(const char *dir, const char *path, unsigned lane, unsigned lanes, const cake_log_t *log)
{
    char draft[CAKE__PATH_MAX], lock[CAKE__PATH_MAX];
    MDB_env *env = NULL;
    int len = snprintf(draft, sizeof draft, "%s.new", path),
        lock_len = snprintf(lock, sizeof lock, "%s.new-lock", path);
    if (len < 0 || lock_len < 0 || (size_t)lock_len >= sizeof lock)
        return CAKE_ETOOBIG;
    (void)unlink(draft); /* of an attempt that was cut short */
    int code = open_env(draft, CAKE__LMDB_MAP_BYTES, 0, &env);
    if (code == 0)
        code = fill_new(env, lane, lanes);
    if (env != NULL)
        mdb_env_close(env);
    (void)unlink(lock);
    if (code != 0)
        return refuse(draft, cake__lmdb_err(code), mdb_strerror(code), log);
    return cake__file_publish(dir, draft, path, log);
}

/* ---- opening ----------------------------------------------------------------------------------------------------- */

/* How many pages from `first` on were free before a transaction; it stops at `enough`. LMDB's own first table lists
 * them, by the transaction that freed them. */
static int count_free(MDB_env *env, uint64_t first, uint64_t before, uint64_t enough, uint64_t *count)
{
    MDB_txn *txn;
    MDB_cursor *cursor = NULL;
    MDB_val number, list;
    *count = 0;
    int code = mdb_txn_begin(env, NULL, MDB_RDONLY, &txn);
    if (code != 0)
        return code;
    code = mdb_cursor_open(txn, 0, &cursor);
    while (code == 0 && *count < enough && (code = mdb_cursor_get(cursor, &number, &list, MDB_NEXT)) == 0) {
        const uint8_t *bytes = list.mv_data; /* how many, then which, all of size_t */
        size_t room = list.mv_size / sizeof(size_t), len = 0, page, freed_by = SIZE_MAX;
        if (number.mv_size == sizeof freed_by)
            memcpy(&freed_by, number.mv_data, sizeof freed_by);
        if (freed_by >= before)
            break;
        if (room > 0)
            memcpy(&len, bytes, sizeof len);
        for (size_t i = 1; i <= len && i < room; i++) {
            memcpy(&page, bytes + i * sizeof page, sizeof page);
            *count += page >= first;
        }
    }
    if (cursor != NULL)
        mdb_cursor_close(cursor);
    mdb_txn_abort(txn);
    return code == MDB_NOTFOUND ? 0 : code;
}

/* Pages that are not in use may be missing at the end, which is as it should be; others are of a file that was cut
 * short. Touching one would end the process, so they are filled up with zeroes first. */
static int fill_up(cake__lmdb_lane_t *lane, off_t *size_before)
{
    MDB_envinfo info;
    MDB_stat stat_of_main;
    struct stat file;
    int fd, code = mdb_env_info(lane->env, &info);
    if (code == 0)
        code = mdb_env_stat(lane->env, &stat_of_main);
    if (code == 0)
        code = mdb_env_get_fd(lane->env, &fd);
    if (code != 0)
        return code;
    if (fstat(fd, &file) != 0)
        return errno;
    *size_before = file.st_size;
    uint64_t need, pages = (uint64_t)info.me_last_pgno + 1, first, unused;
    if (__builtin_mul_overflow(pages, stat_of_main.ms_psize, &need) || need > MAP_BYTES_MAX)
        return MDB_CORRUPTED;
    if ((uint64_t)file.st_size >= need)
        return 0;
    if (ftruncate(fd, (off_t)need) != 0)
        return errno;
    first = (uint64_t)file.st_size / stat_of_main.ms_psize;
    code = count_free(lane->env, first, SIZE_MAX, UINT64_MAX, &unused);
    return code == 0 && unused < pages - first ? MDB_CORRUPTED : code;
}

/* A line about a reader: its process, its thread, and the last transaction that it sees, or "-". */
static int take_oldest(const char *line, void *oldest)
{
    size_t seen;
    if (sscanf(line, "%*d %*x %zu", &seen) == 1 && seen < *(size_t *)oldest)
        *(size_t *)oldest = seen;
    return 0;
}

uint64_t cake__lmdb_env_oldest_reader(cake__lmdb_lane_t *lane)
{
    MDB_envinfo info;
    size_t oldest = mdb_env_info(lane->env, &info) == 0 ? info.me_last_txnid : 0;
    return mdb_reader_list(lane->env, take_oldest, &oldest) == 0 ? oldest : 0;
}

bool cake__lmdb_env_has_free(cake__lmdb_lane_t *lane, uint64_t bytes)
{
    MDB_stat stat_of_main;
    uint64_t count = 0;
    if (mdb_env_stat(lane->env, &stat_of_main) != 0)
        return false;
    uint64_t need = bytes / stat_of_main.ms_psize;
    return count_free(lane->env, 0, cake__lmdb_env_oldest_reader(lane), need, &count) == 0 && count >= need;
}

static int grow_map(cake__lmdb_lane_t *lane)
{
    MDB_envinfo info;
    int code = mdb_env_info(lane->env, &info);
    uint64_t bytes = (uint64_t)info.me_mapsize * 2;
    if (code == 0)
        code = bytes > MAP_BYTES_MAX ? ENOMEM : mdb_env_set_mapsize(lane->env, bytes);
    if (code != 0)
        cake__log(&lane->storage->log, CAKE_LOG_ERROR, "%s: cannot grow the memory map: %s", lane->path,
                  mdb_strerror(code));
    return code;
}

/* An older file gets what it has not in the same transaction that reads it. */
static int open_tables(cake__lmdb_lane_t *lane, MDB_txn *txn, uint32_t version)
{
    int code = 0;
    for (int i = 0; i < CAKE__TABLES && code == 0; i++) {
        bool is_new = version < 2 && (i == CAKE__TABLE_LATE_0 || i == CAKE__TABLE_LATE_1);
        code = open_table(txn, (cake__lmdb_table_t)i, is_new ? MDB_CREATE : 0, &lane->tables[i]);
    }
    if (code == 0 && version < 3)
        code = cake__lmdb_drop_held_ids(lane, txn);
    lane->version = version > CAKE__LMDB_PLAIN ? version : CAKE__LMDB_PLAIN;
    if (code == 0 && version < CAKE__LMDB_PLAIN)
        code = cake__lmdb_env_touch(lane, txn);
    return code == 0 ? cake__late_load(lane, txn) : code;
}

/* Once the file is found to be in order. The handles of tables stay open only when the transaction that opened them
 * commits. */
static int open_or_migrate(cake__lmdb_lane_t *lane, MDB_txn *txn, uint32_t version)
{
    int code = open_tables(lane, txn, version);
    while (code == MDB_MAP_FULL && version < CAKE__LMDB_PLAIN) {
        mdb_txn_abort(txn);
        txn = NULL;
        code = grow_map(lane); /* nobody reads yet */
        if (code == 0)
            code = mdb_txn_begin(lane->env, NULL, 0, &txn);
        if (code == 0)
            code = open_tables(lane, txn, version);
    }
    if (code == 0)
        code = mdb_txn_commit(txn);
    else if (txn != NULL)
        mdb_txn_abort(txn);
    if (code == 0 && version < CAKE__LMDB_PLAIN)
        cake__log(&lane->storage->log, CAKE_LOG_INFO, "%s: upgraded to format version %u", lane->path, lane->version);
    return code;
}

static int read_about(cake__lmdb_lane_t *lane, unsigned *lanes)
{
    const cake_log_t *log = &lane->storage->log;
    uint32_t version = 0, number = 0, count = 0;
    MDB_txn *txn;
    int code = mdb_txn_begin(lane->env, NULL, 0, &txn);
    if (code != 0)
        return refuse(lane->path, cake__lmdb_err(code), mdb_strerror(code), log);
    code = open_table(txn, CAKE__TABLE_ABOUT, 0, &lane->tables[CAKE__TABLE_ABOUT]);
    if (code == 0)
        code = get_number(txn, lane->tables[CAKE__TABLE_ABOUT], "version", &version);
    if (code == 0)
        code = get_number(txn, lane->tables[CAKE__TABLE_ABOUT], "lane", &number);
    if (code == 0)
        code = get_number(txn, lane->tables[CAKE__TABLE_ABOUT], "lanes", &count);
    bool is_lane =
        number == lane->number && count >= 1 && count <= CAKE_STORAGE_LANES_MAX && (*lanes == 0 || count == *lanes);
    bool is_ours = code == 0 && version <= CAKE__LMDB_VERSION && is_lane;
    if (is_ours)
        code = open_or_migrate(lane, txn, version);
    else
        mdb_txn_abort(txn);
    if (code == MDB_NOTFOUND)
        return refuse(lane->path, CAKE_ECORRUPT, "the database is damaged or belongs to another program", log);
    if (code != 0)
        return refuse(lane->path, cake__lmdb_err(code), mdb_strerror(code), log);
    if (version > CAKE__LMDB_VERSION)
        return cake__refuse_newer(lane->path, version, CAKE__LMDB_VERSION, log);
    if (!is_lane)
        return refuse(lane->path, CAKE_ECORRUPT,
                      "the lane number or lane count in the file is wrong; was the file renamed or copied from another "
                      "directory?",
                      log);
    *lanes = count;
    return 0;
}

/* A transaction is committed once its meta page is written: page 0 or 1, in turn. If that write fails, the operating
 * system may show the page all the same. LMDB then writes the old one back, which may fail, too. So a transaction that
 * was refused gets the meta page of the one before it. *is_changed: the environment has to be opened again. */
static int take_back(const cake__lmdb_lane_t *lane, bool *is_changed)
{
    uint8_t meta[META_BYTES];
    MDB_envinfo info;
    MDB_stat stat_of_main;
    int fd, code = mdb_env_info(lane->env, &info);
    if (code != 0 || lane->refused == 0 || info.me_last_txnid < lane->refused)
        return code;
    code = mdb_env_stat(lane->env, &stat_of_main);
    if (code == 0)
        code = mdb_env_get_fd(lane->env, &fd);
    if (code != 0)
        return code;
    off_t page = stat_of_main.ms_psize, refused = lane->refused % 2 == 1 ? page : 0;
    const ssize_t len = META_BYTES - PAGE_NUMBER;
    *is_changed = true;
    errno = EIO; /* for what is cut short */
    return pread(fd, meta, (size_t)len, page - refused + PAGE_NUMBER) == len &&
                   pwrite(fd, meta, (size_t)len, refused + PAGE_NUMBER) == len && fdatasync(fd) == 0
               ? 0
               : errno;
}

/* Pages whose write has failed are not written again by a later sync: so they are written here. */
int cake__lmdb_env_make_sure(cake__lmdb_lane_t *lane)
{
    uint8_t meta[META_BYTES];
    MDB_stat stat_of_main;
    if (lane->is_sure)
        return 0;
    int fd, code = mdb_env_stat(lane->env, &stat_of_main);
    if (code == 0)
        code = mdb_env_get_fd(lane->env, &fd);
    if (code != 0)
        return code;
    errno = EIO; /* for what is cut short */
    for (off_t at = 0; at <= stat_of_main.ms_psize; at += stat_of_main.ms_psize) {
        if (pread(fd, meta, META_BYTES, at) != META_BYTES || pwrite(fd, meta, META_BYTES, at) != META_BYTES)
            return errno;
    }
    lane->is_sure = fdatasync(fd) == 0;
    return lane->is_sure ? 0 : errno;
}

/* A line about a reader, as for take_oldest. */
static int is_of_us(const char *line, void *is_found)
{
    int pid;
    *(bool *)is_found |= sscanf(line, "%d", &pid) == 1 && pid == getpid();
    return 0;
}

/* What a process was reading when it was killed is found by its number. But in a container each has the same one, and
 * while another process copies the file, the list of readers outlives them: the pages that they saw would never be used
 * again. LMDB strikes off all readers of this process when it closes an environment that has read. */
static int strike_off_readers(const cake__lmdb_lane_t *lane, bool *is_changed)
{
    MDB_txn *txn;
    bool is_found = false;
    int code = mdb_reader_list(lane->env, is_of_us, &is_found);
    if (code != 0 || !is_found)
        return code;
    code = mdb_txn_begin(lane->env, NULL, MDB_RDONLY, &txn);
    if (code == 0)
        mdb_txn_abort(txn);
    *is_changed = true;
    return code;
}

static int open_lane_env(cake__lmdb_lane_t *lane)
{
    unsigned flags = lane->storage->is_relaxed ? MDB_NOMETASYNC : 0;
    bool is_changed = false;
    int code = open_env(lane->path, lane->storage->map_bytes, flags, &lane->env);
    if (code == 0)
        code = take_back(lane, &is_changed);
    if (code == 0)
        code = strike_off_readers(lane, &is_changed);
    if (code != 0 || !is_changed)
        return code;
    mdb_env_close(lane->env);
    lane->env = NULL;
    return open_env(lane->path, lane->storage->map_bytes, flags, &lane->env);
}

bool cake__lmdb_env_is_broken(cake__lmdb_lane_t *lane)
{
    MDB_txn *txn;
    int code = lane->env == NULL ? MDB_PANIC : mdb_txn_begin(lane->env, NULL, MDB_RDONLY, &txn);
    if (code == 0)
        mdb_txn_abort(txn);
    return code == MDB_PANIC;
}

int cake__lmdb_env_open(cake__lmdb_lane_t *lane, unsigned *lanes, bool checks_pages)
{
    const cake_log_t *log = &lane->storage->log;
    off_t size_before = -1;
    int err = cake__lmdb_recognise(lane->path, log);
    if (err == CAKE_ENOTFOUND)
        return refuse(lane->path, CAKE_ECORRUPT, "the file is missing", log);
    if (err != 0)
        return err;
    int code = open_lane_env(lane);
    if (code == 0)
        code = fill_up(lane, &size_before);
    if (code == 0 && checks_pages && !lane->storage->verifier.is_off)
        code = cake__lmdb_check_pages(lane);
    if (code != 0)
        err = refuse(lane->path, cake__lmdb_err(code),
                     code == MDB_CORRUPTED ? "the file is truncated or damaged" : mdb_strerror(code), log);
    else
        err = read_about(lane, lanes);
    if (err != 0) {
        /* The file gets its length back, unless a migration may be there after all, with its pages behind that. */
        bool is_unsure = cake__lmdb_env_is_broken(lane);
        cake__lmdb_env_close(lane);
        if (size_before >= 0 && !is_unsure && truncate(lane->path, size_before) != 0)
            cake__log(log, CAKE_LOG_WARN, "%s: %s", lane->path, strerror(errno));
    }
    lane->is_sure = false;
    if (err == 0 && (code = cake__lmdb_env_make_sure(lane)) != 0) /* it can be read all the same */
        cake__log(log, CAKE_LOG_WARN, "%s: the last commit may not have reached the disk: %s", lane->path,
                  mdb_strerror(code));
    return err;
}

int cake__lmdb_open_for_copy(const char *path, MDB_env **env, unsigned *lanes, const cake_log_t *log)
{
    MDB_txn *txn = NULL;
    MDB_dbi about;
    uint32_t count = 0;
    int code = open_env(path, 0, MDB_RDONLY, env); /* 0: the size of the map is in the file */
    if (code == 0)
        code = mdb_txn_begin(*env, NULL, MDB_RDONLY, &txn);
    if (code == 0)
        code = open_table(txn, CAKE__TABLE_ABOUT, 0, &about);
    if (code == 0)
        code = get_number(txn, about, "lanes", &count);
    if (txn != NULL)
        mdb_txn_abort(txn);
    if (code == 0 && (count < 1 || count > CAKE_STORAGE_LANES_MAX))
        code = MDB_CORRUPTED;
    *lanes = count;
    if (code != 0)
        return refuse(path, code == MDB_NOTFOUND ? CAKE_ECORRUPT : cake__lmdb_err(code), mdb_strerror(code), log);
    return 0;
}

static int verify_copy(MDB_txn *txn, cake__verifier_t *verifier, uint32_t *version)
{
    cake__lmdb_lane_t lane = {0};
    int code = open_table(txn, CAKE__TABLE_ABOUT, 0, &lane.tables[CAKE__TABLE_ABOUT]);
    if (code == 0)
        code = cake__lmdb_get_version(txn, lane.tables[CAKE__TABLE_ABOUT], version);
    if (code != 0 || *version != CAKE__LMDB_VERSION)
        return code;
    for (int i = 0; i < CAKE__TABLES && code == 0; i++)
        code = open_table(txn, (cake__lmdb_table_t)i, 0, &lane.tables[i]);
    return code != 0 ? code : cake__lmdb_verify_checksums(&lane, txn, verifier, true);
}

/* Nobody has the copy yet, and publishing syncs it. */
int cake__lmdb_mark_copy(const char *path, cake__verifier_t *verifier)
{
    MDB_env *env = NULL;
    MDB_txn *txn = NULL;
    MDB_dbi metas;
    MDB_val name = cake__val(CAKE_JOINED_META, strlen(CAKE_JOINED_META)), before;
    uint32_t version = 0;
    int code = open_env(path, 0, MDB_NOLOCK | MDB_NOSYNC, &env);
    if (code == 0)
        code = mdb_txn_begin(env, NULL, 0, &txn);
    if (code == 0 && (code = verify_copy(txn, verifier, &version)) == MDB_NOTFOUND)
        code = MDB_CORRUPTED;
    if (code == 0)
        code = open_table(txn, CAKE__TABLE_METAS, 0, &metas);
    if (code == 0)
        code = mdb_get(txn, metas, &name, &before);
    if (code == 0)
        code = cake__lmdb_put_meta(txn, metas, version, cake__val_slice(name), cake__slice_str(CAKE_JOINED_IN_COPY));
    if (code == 0)
        code = mdb_txn_commit(txn);
    else if (txn != NULL)
        mdb_txn_abort(txn);
    if (env != NULL)
        mdb_env_close(env);
    return code == MDB_NOTFOUND ? 0 : code;
}

void cake__lmdb_env_close(cake__lmdb_lane_t *lane)
{
    cake__lmdb_readers_close(lane);
    if (lane->env != NULL)
        mdb_env_close(lane->env);
    lane->env = NULL;
}

static int open_again(cake__lmdb_lane_t *lane)
{
    unsigned lanes = lane->storage->lane_count;
    cake__lmdb_env_close(lane);
    return cake__lmdb_env_open(lane, &lanes, false);
}

/* The map may move: nobody may read in it. Where there is no address space for it, LMDB has let go of the old one. */
static int grow_or_reopen(cake__lmdb_lane_t *lane)
{
    int code = grow_map(lane);
    if (code != 0)
        (void)open_again(lane);
    return code;
}

int cake__lmdb_env_grow(cake__lmdb_lane_t *lane)
{
    cake__lmdb_readers_stop(lane);
    int code = grow_or_reopen(lane);
    cake__lmdb_readers_go(lane);
    return code;
}

/* From the moment when half of the map is used: a long scan or backup then holds up no write that needs the other. */
void cake__lmdb_env_grow_ahead(cake__lmdb_lane_t *lane)
{
    MDB_envinfo info;
    MDB_stat stat_of_main;
    if (lane->is_map_largest || mdb_env_info(lane->env, &info) != 0 || mdb_env_stat(lane->env, &stat_of_main) != 0 ||
        (uint64_t)info.me_last_pgno * stat_of_main.ms_psize < info.me_mapsize / 2 || !cake__lmdb_readers_try_stop(lane))
        return;
    lane->is_map_largest = grow_or_reopen(lane) != 0;
    cake__lmdb_readers_go(lane);
}

/* A meta page that could not be written leaves the environment unusable in memory, though not on disk. */
int cake__lmdb_env_reopen(cake__lmdb_lane_t *lane)
{
    cake__lmdb_readers_stop(lane);
    int err = open_again(lane);
    cake__lmdb_readers_go(lane);
    return err;
}
