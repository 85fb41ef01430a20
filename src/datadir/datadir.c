/* datadir.c: see datadir.h. */
#include "datadir/datadir.h"

#include "base/number.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

#define SMALL_FILE_MAX       512
#define DBS_MAX              16u /* This is CAKE_REDIS_DBS_MAX, which a build without the Redis port lacks. */
#define SLOT_BYTES           512
#define REGISTERS_ROOM_BYTES (UINT64_C(16) << 20)

static int report(cake__datadir_t *datadir, int err, const char *format, ...) __attribute__((format(printf, 3, 4)));

static int report(cake__datadir_t *datadir, int err, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    vsnprintf(datadir->message, sizeof(datadir->message), format, list);
    va_end(list);
    return err;
}

/* 0 or -1 and errno. Durable: what is written in it shall not be lost with it. */
static int make_directory(const char *path, mode_t mode)
{
    if (mkdir(path, mode) != 0)
        return errno == EEXIST ? 0 : -1;
    return cake__parent_sync(path) == 0 ? 0 : -1;
}

void cake__datadir_make_parents(char *path)
{
    for (char *slash = strchr(path + 1, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        int err = make_directory(path, 0777);
        *slash = '/';
        if (err != 0)
            break; /* the last one says why */
    }
}

static int make_directories(cake__datadir_t *datadir)
{
    char *path = datadir->path;
    struct stat info;
    cake__datadir_make_parents(path);
    if (make_directory(path, 0700) != 0)
        return report(datadir, CAKE_EIO, "cannot create the data directory %s: %s", path, strerror(errno));
    if (stat(path, &info) != 0 || !S_ISDIR(info.st_mode))
        return report(datadir, CAKE_EIO, "%s is not a directory; use a different %s", path, datadir->names->path);
    return 0;
}

/* ---- small files ------------------------------------------------------------------------------------------------- */

/* CAKE_ENOTFOUND when there is none. errno says why otherwise. */
static int read_small(const char *dir, const char *name, char out[SMALL_FILE_MAX])
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/%s", dir, name);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return errno == ENOENT ? CAKE_ENOTFOUND : CAKE_EIO;
    ssize_t len = read(file, out, SMALL_FILE_MAX - 1);
    close(file);
    out[len > 0 ? len : 0] = 0;
    return len < 0 ? CAKE_EIO : 0;
}

/* Whole and durable, or not at all. */
int cake__datadir_write_file(const char *dir, const char *name, const char *text)
{
    char path[CAKE__DATADIR_PATH_MAX + 32], temporary[CAKE__DATADIR_PATH_MAX + 40];
    snprintf(path, sizeof(path), "%s/%s", dir, name);
    snprintf(temporary, sizeof(temporary), "%s.new", path);
    int err = CAKE_EIO;
    int file = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (file < 0)
        goto out;
    size_t len = strlen(text);
    if (write(file, text, len) != (ssize_t)len || fsync(file) != 0 || rename(temporary, path) != 0)
        goto out;
    err = cake__dir_sync(dir) == 0 ? 0 : CAKE_EIO;
out:
    if (err != 0 && errno == ENOSPC)
        err = CAKE_ENOSPC;
    if (file >= 0)
        close(file);
    return err;
}

/* ---- temporary directories --------------------------------------------------------------------------------------- */

static int remove_entry(const char *path, const struct stat *info, int kind, struct FTW *place)
{
    return remove(path);
}

void cake__datadir_remove_tree(const char *path)
{
    (void)nftw(path, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
}

static void join_staging_path(const char *dir, const char *below, unsigned node_id,
                              char path[CAKE__DATADIR_STAGING_MAX])
{
    snprintf(path, CAKE__DATADIR_STAGING_MAX, "%s%s/backup-%u.tmp", dir, below, node_id);
}

void cake__datadir_find_staging(const char *dir, unsigned node_id, char path[CAKE__DATADIR_STAGING_MAX])
{
    snprintf(path, CAKE__DATADIR_STAGING_MAX, "%s/" CAKE__DATADIR_STAGING, dir);
    join_staging_path(dir, access(path, F_OK) == 0 ? "/" CAKE__DATADIR_STAGING : "", node_id, path);
}

static void remove_staging_in(const char *dir, const char *below, unsigned node_id)
{
    char path[CAKE__DATADIR_STAGING_MAX], draft[CAKE__DATADIR_STAGING_MAX + sizeof(CAKE__DATADIR_PARTS_SUFFIX)];
    join_staging_path(dir, below, node_id, path);
    snprintf(draft, sizeof(draft), "%s" CAKE__DATADIR_PARTS_SUFFIX, path);
    cake__datadir_remove_tree(draft);
    snprintf(draft, sizeof(draft), "%s" CAKE__DATADIR_DRAFT_SUFFIX, path);
    cake__datadir_remove_tree(draft);
    cake__datadir_remove_tree(path);
}

/* The link may have been created after a snapshot began, so both locations can have files. */
void cake__datadir_remove_staging(const char *dir, unsigned node_id)
{
    remove_staging_in(dir, "", node_id);
    remove_staging_in(dir, "/" CAKE__DATADIR_STAGING, node_id);
}

/* ---- whose it is ------------------------------------------------------------------------------------------------- */

int cake__datadir_read_owner(const char *dir, cake__datadir_owner_t *owner)
{
    char text[SMALL_FILE_MAX];
    int err = read_small(dir, "node", text);
    if (err != 0)
        return err;
    int fields = sscanf(text, "node-id %u\ncluster-id%*1[ ]%255[^\n]\nstorage %31s", &owner->node_id, owner->cluster,
                        owner->storage); /* a name may begin with a space */
    return fields == 3 ? 0 : CAKE_ECORRUPT;
}

int cake__datadir_write_owner(const char *dir, const cake__datadir_owner_t *owner)
{
    char text[SMALL_FILE_MAX];
    snprintf(text, sizeof(text), "node-id %u\ncluster-id %s\nstorage %s\n", owner->node_id, owner->cluster,
             owner->storage);
    return cake__datadir_write_file(dir, "node", text);
}

int cake__datadir_read_dbs(const char *dir, const char *name, uint32_t *dbs)
{
    char text[SMALL_FILE_MAX], *rest;
    *dbs = 0;
    int err = read_small(dir, name, text);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? 0 : err;
    for (char *word = strtok_r(text, " \r\n", &rest); word != NULL; word = strtok_r(NULL, " \r\n", &rest)) {
        int64_t number;
        if (!cake__number_of(cake__slice_str(word), &number) || (uint64_t)number >= DBS_MAX)
            return CAKE_ECORRUPT;
        *dbs |= 1u << number;
    }
    return 0;
}

int cake__datadir_write_dbs(const char *dir, const char *name, uint32_t dbs)
{
    char text[SMALL_FILE_MAX] = "";
    size_t len = 0;
    for (unsigned number = 0; number < DBS_MAX; number++)
        if ((dbs >> number & 1) != 0)
            len += (size_t)snprintf(text + len, sizeof(text) - len, "%u\n", number);
    return cake__datadir_write_file(dir, name, text);
}

bool cake__datadir_is_in_use(const char *dir)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/lock", dir);
    int lock = open(path, O_RDWR | O_CLOEXEC);
    bool is_held = lock >= 0 && flock(lock, LOCK_EX | LOCK_NB) != 0;
    if (lock >= 0)
        close(lock);
    return is_held;
}

bool cake__datadir_has(const char *dir, const char *name)
{
    char path[CAKE__DATADIR_PATH_MAX + 64];
    struct stat info;
    snprintf(path, sizeof(path), "%s/%s", dir, name);
    return lstat(path, &info) == 0;
}

bool cake__datadir_is_unfinished(const char *dir)
{
    return cake__datadir_has(dir, CAKE__DATADIR_UNFINISHED) || cake__datadir_has(dir, CAKE__DATADIR_PYTHON_UNFINISHED);
}

/* Half a copy would look like a new node, or like one that has lost documents. */
static int refuse_half(cake__datadir_t *datadir)
{
    if (!cake__datadir_is_unfinished(datadir->path))
        return 0;
    return report(datadir, CAKE_ECONFLICT,
                  "%s contains an unfinished backup or restore; run %s into it again, or remove the directory",
                  datadir->path, datadir->names->restore);
}

static int take_lock(cake__datadir_t *datadir)
{
    char path[CAKE__DATADIR_PATH_MAX + 16], holder[24] = "";
    snprintf(path, sizeof(path), "%s/lock", datadir->path);
    datadir->lock = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (datadir->lock < 0)
        return report(datadir, CAKE_EIO, "cannot write to the data directory %s: %s", datadir->path, strerror(errno));
    if (flock(datadir->lock, LOCK_EX | LOCK_NB) != 0) {
        ssize_t len = read(datadir->lock, holder, sizeof(holder) - 1);
        holder[len > 0 ? strspn(holder, "0123456789") : 0] = 0;
        close(datadir->lock);
        datadir->lock = -1;
        return report(datadir, CAKE_EBUSY, "the data directory %s is in use by process %s; stop it first",
                      datadir->path, *holder ? holder : "(ID unknown)");
    }
    char text[24]; /* of the same length each time: on a full disk, one cut short could not grow again */
    int len = snprintf(text, sizeof(text), "%-20ld\n", (long)getpid());
    if (pwrite(datadir->lock, text, (size_t)len, 0) != len)
        return report(datadir, CAKE_EIO, "cannot write %s: %s", path, strerror(errno));
    return 0;
}

int cake__datadir_own(cake__datadir_t *datadir)
{
    int err = datadir->is_unowned ? cake__datadir_write_owner(datadir->path, &datadir->owner) : 0;
    return err == 0 ? 0 : report(datadir, err, "cannot write %s/node: %s", datadir->path, strerror(errno));
}

/* A restore has its store in SQLite. Its first start may choose a custom backend instead, which then loads that store.
 * The store moves aside, because the custom backend may use the same name. */
static int change_to_custom_backend(cake__datadir_t *datadir)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/" CAKE__DATADIR_RESTORED_STORE, datadir->path);
    if (access(path, F_OK) != 0 && (rename(datadir->store_path, path) != 0 || cake__dir_sync(datadir->path) != 0))
        return report(datadir, CAKE_EIO, "cannot rename %s: %s", datadir->store_path, strerror(errno));
    datadir->is_unowned = true;
    return cake__datadir_own(datadir);
}

/* The owner changes first, so that a start after a crash still finds the restored store aside. */
static int change_back_to_sqlite(cake__datadir_t *datadir)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    snprintf(path, sizeof(path), "%s/" CAKE__DATADIR_RESTORED_STORE, datadir->path);
    datadir->is_unowned = true;
    const int err = cake__datadir_own(datadir);
    if (err == 0 && (rename(path, datadir->store_path) != 0 || cake__dir_sync(datadir->path) != 0))
        return report(datadir, CAKE_EIO, "cannot rename %s to %s: %s", path, datadir->store_path, strerror(errno));
    return err;
}

static int check_owner(cake__datadir_t *datadir, uint16_t node_id, const char *cluster_id, const char *storage)
{
    cake__datadir_owner_t owner;
    const cake__setting_names_t *names = datadir->names;
    const char *path = datadir->path;
    datadir->owner.node_id = node_id;
    snprintf(datadir->owner.cluster, sizeof(datadir->owner.cluster), "%s", cluster_id);
    snprintf(datadir->owner.storage, sizeof(datadir->owner.storage), "%s", storage);
    int err = cake__datadir_read_owner(path, &owner);
    datadir->is_unowned = err == CAKE_ENOTFOUND;
    if (datadir->is_unowned)
        return 0;
    if (err == CAKE_ECORRUPT)
        return report(datadir, err,
                      "%s/node is damaged; it must have three lines: node-id N, cluster-id NAME, storage KIND", path);
    if (err != 0)
        return report(datadir, err, "cannot read %s/node: %s", path, strerror(errno));
    if (owner.node_id != node_id)
        return report(datadir, CAKE_ECONFLICT,
                      "%s holds the data of node %u, not of node %u; use a different %s, or %s %u", path, owner.node_id,
                      node_id, names->path, names->node_id, owner.node_id);
    if (strcmp(owner.cluster, cluster_id) != 0)
        return report(datadir, CAKE_ECONFLICT,
                      "%s holds data of cluster \"%s\", not of \"%s\"; use a different %s or %s", path, owner.cluster,
                      cluster_id, names->path, names->cluster_id);
    const bool is_aside = cake__datadir_has(path, CAKE__DATADIR_RESTORED_STORE);
    if (is_aside && strcmp(storage, "sqlite") == 0)
        return datadir->lock < 0 ? 0 : change_back_to_sqlite(datadir); /* cake__datadir_check writes nothing. */
    if (strcmp(storage, CAKE__CUSTOM_BACKEND) == 0 && strcmp(owner.storage, "sqlite") == 0 &&
        (is_aside || !cake__datadir_has(path, "generation")))
        return change_to_custom_backend(datadir);
    if (strcmp(owner.storage, storage) != 0)
        return report(datadir, CAKE_ECONFLICT,
                      "%s was created with %s %s, not %s; use the original storage backend, or a different %s", path,
                      names->storage, owner.storage, storage, names->path);
    return 0;
}

/* ---- generation -----------------------------------------------------------------------------------------------------
 * The file has two slots, each in a sector of its own: "1732300000123 fffffe6caa2ab434\n", the number and its
 * complement, then spaces. A start overwrites the lower one in place: a full disk has no room for a new file, and a
 * write that is torn leaves the other. A number alone in the first line is from before there were slots. */

/* 0: none */
static uint64_t read_slot(const char *text)
{
    unsigned long long number = 0, complement = 0;
    char end = 0, alone = 0;
    int fields = sscanf(text, "%llu%c%16llx%c", &number, &alone, &complement, &end);
    bool is_sound = fields == 4 ? alone == ' ' && end == '\n' && complement == ~number : fields >= 2 && alone == '\n';
    return is_sound && number < UINT64_MAX ? number : 0;
}

static void fill_slot(char slot[SLOT_BYTES], uint64_t generation)
{
    char text[SLOT_BYTES];
    int len =
        snprintf(text, sizeof(text), "%llu %016llx\n", (unsigned long long)generation, ~(unsigned long long)generation);
    memset(slot, ' ', SLOT_BYTES);
    memcpy(slot, text, (size_t)len);
    slot[SLOT_BYTES - 1] = '\n';
}

static uint64_t next_generation(uint64_t stored)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    uint64_t now_ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
    return stored + 1 > now_ms ? stored + 1 : now_ms;
}

static int make_generation(cake__datadir_t *datadir)
{
    char text[SLOT_BYTES * 2 + 1];
    datadir->generation = next_generation(0);
    fill_slot(text, datadir->generation);
    memset(text + SLOT_BYTES, ' ', SLOT_BYTES);
    text[sizeof(text) - 1] = 0;
    int err = cake__datadir_write_file(datadir->path, "generation", text);
    return err == 0 ? 0 : report(datadir, err, "cannot write %s/generation: %s", datadir->path, strerror(errno));
}

static int raise_in(cake__datadir_t *datadir, int file, const char *path)
{
    char text[SLOT_BYTES * 2 + 1] = "", slot[SLOT_BYTES];
    if (file < 0 || pread(file, text, sizeof(text) - 1, 0) < 0)
        return report(datadir, CAKE_EIO, "cannot open %s: %s", path, strerror(errno));
    uint64_t first = read_slot(text), second = read_slot(text + SLOT_BYTES);
    if (first == 0 && second == 0)
        return report(datadir, CAKE_ECORRUPT,
                      "%s is damaged; it must contain a generation number higher than that of every earlier start, "
                      "followed by its bitwise complement in hexadecimal",
                      path);
    datadir->generation = next_generation(first > second ? first : second);
    fill_slot(slot, datadir->generation);
    if (pwrite(file, slot, sizeof(slot), first > second ? SLOT_BYTES : 0) != (ssize_t)sizeof(slot) || fsync(file) != 0)
        return report(datadir, errno == ENOSPC ? CAKE_ENOSPC : CAKE_EIO, "cannot write %s: %s", path, strerror(errno));
    return 0;
}

static int raise_generation(cake__datadir_t *datadir)
{
    char path[CAKE__DATADIR_PATH_MAX + 16];
    snprintf(path, sizeof(path), "%s/generation", datadir->path);
    int file = open(path, O_RDWR | O_CLOEXEC);
    if (file < 0 && errno == ENOENT)
        return make_generation(datadir);
    int err = raise_in(datadir, file, path);
    if (file >= 0)
        close(file);
    return err;
}

static int set_paths(cake__datadir_t *datadir, const char *path)
{
    size_t len = strlen(path);
    while (len > 1 && path[len - 1] == '/')
        len--;
    if (len == 0 || len >= CAKE__DATADIR_PATH_MAX)
        return report(datadir, CAKE_EINVAL, "the path of the data directory is empty or too long: \"%.200s\"", path);
    snprintf(datadir->path, sizeof(datadir->path), "%.*s", (int)len, path);
    snprintf(datadir->store_path, sizeof(datadir->store_path), "%s/store", datadir->path);
    snprintf(datadir->registers_path, sizeof(datadir->registers_path), "%s/registers", datadir->path);
    snprintf(datadir->diverged_path, sizeof(datadir->diverged_path), "%s/" CAKE__DATADIR_DIVERGED, datadir->path);
    return 0;
}

/* The program may later change its working directory or a link, and a backup would then copy another directory. */
static int resolve_paths(cake__datadir_t *datadir)
{
    char resolved[PATH_MAX];
    if (cake__path_resolve(datadir->path, resolved))
        return set_paths(datadir, resolved);
    return report(datadir, CAKE_EIO, "cannot find the absolute path of %s: %s", datadir->path, strerror(errno));
}

/* A start writes to the directory, or creates it in the nearest ancestor that exists. */
static int check_writable(cake__datadir_t *datadir)
{
    char path[CAKE__DATADIR_PATH_MAX];
    struct stat info;
    snprintf(path, sizeof(path), "%s", datadir->path);
    while (lstat(path, &info) != 0 && errno == ENOENT && strcmp(path, ".") != 0) {
        char *slash = strrchr(path, '/');
        if (slash == NULL)
            snprintf(path, sizeof(path), ".");
        else
            slash[slash == path] = 0;
    }
    const bool exists = strcmp(path, datadir->path) == 0;
    if (stat(path, &info) == 0 && !S_ISDIR(info.st_mode))
        return report(datadir, CAKE_EIO, "%s is not a directory; use a different %s", path, datadir->names->path);
    if (access(path, W_OK | X_OK) != 0)
        return report(datadir, CAKE_EIO, "cannot %s the data directory %s: %s", exists ? "write to" : "create",
                      datadir->path, strerror(errno));
    return 0;
}

int cake__datadir_check(cake__datadir_t *datadir, const cake__setting_names_t *names, const char *path,
                        uint16_t node_id, const char *cluster_id, const char *storage)
{
    *datadir = (cake__datadir_t){.names = names, .lock = -1};
    int err = set_paths(datadir, path);
    if (err == 0)
        err = check_writable(datadir);
    if (err == 0)
        err = refuse_half(datadir);
    return err != 0 ? err : check_owner(datadir, node_id, cluster_id, storage);
}

int cake__datadir_open(cake__datadir_t *datadir, const cake__setting_names_t *names, const char *path, uint16_t node_id,
                       const char *cluster_id, const char *storage)
{
    *datadir = (cake__datadir_t){.names = names, .lock = -1};
    int err = set_paths(datadir, path);
    if (err == 0)
        err = make_directories(datadir);
    if (err == 0)
        err = refuse_half(datadir);
    if (err == 0)
        err = take_lock(datadir);
    if (err == 0)
        err = check_owner(datadir, node_id, cluster_id, storage);
    if (err == 0)
        err = resolve_paths(datadir);
    if (err != 0)
        return err;
    cake__datadir_remove_staging(datadir->path, node_id);
    return raise_generation(datadir);
}

bool cake__datadir_has_room_for_registers(const cake__datadir_t *datadir)
{
    struct statvfs disk;
    return access(datadir->registers_path, F_OK) == 0 || statvfs(datadir->path, &disk) != 0 || disk.f_blocks == 0 ||
           (uint64_t)disk.f_bavail * disk.f_frsize >= REGISTERS_ROOM_BYTES;
}

void cake__datadir_close(cake__datadir_t *datadir)
{
    if (datadir->lock < 0)
        return;
    (void)flock(datadir->lock, LOCK_UN); /* A forked child may still have the file open. */
    close(datadir->lock);
    datadir->lock = -1;
}
