/* identity.c chooses the data directory and the node ID of `datacake redis`.
 *
 * A new node derives its ID from its address, and the data directory then keeps the ID. Nodes that join at the same
 * time therefore need no coordination, and a node that has lost its disk replaces its former self. Addresses with the
 * same port in one /16 network get different IDs, apart from x.y.0.0 and x.y.255.255, and so do the ports of one
 * address. Two other addresses get the same ID with a probability of 1 in 65,535. The cluster then rejects the newer
 * node, which starts again with a random ID. */
#include "redis_server/launch.h"
#include "server/addresses.h"
#include "datadir/for_server.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <strings.h>
#include <sys/random.h>
#include <sys/stat.h>

#include <xxhash.h>

#define DATA_DIRECTORY  "datacake-data"
#define FIRST_NODE_PORT 7001u
#define PORT_STRIDE     4099u /* The stride has no common factor with the number of IDs. */

/* A file that this user may not inspect counts too, so that the server then reports the missing permission. */
static bool may_exist(const char *dir, const char *name)
{
    char path[CAKE__DATADIR_PATH_MAX + 32];
    struct stat info;
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    return lstat(path, &info) == 0 || errno == EACCES;
}

static bool has_contents(const char *path)
{
    struct stat info;
    DIR *directory = opendir(path);
    if (directory == NULL)
        return stat(path, &info) == 0 && info.st_size > 0;
    const struct dirent *entry = readdir(directory);
    while (entry != NULL && entry->d_name[0] == '.')
        entry = readdir(directory);
    const bool has_entry = entry != NULL;
    closedir(directory);
    return has_entry;
}

/* Redis would load these files, so an empty server in their directory would look like lost data. The first file is the
 * one that Redis would load with this configuration, because the other files may be outdated. */
static int check_redis_files(launch_t *launch, const char *data_dir, bool refuses)
{
    const redis_conf_t *conf = &launch->conf;
    const char *directory = redis_conf_get(conf, SETTING_APPENDDIRNAME, "appendonlydir");
    const char *log = redis_conf_get(conf, SETTING_APPENDFILENAME, "appendonly.aof");
    const char *snapshot = redis_conf_get(conf, SETTING_DBFILENAME, "dump.rdb");
    const bool appends = strcasecmp(redis_conf_get(conf, SETTING_APPENDONLY, "no"), "yes") == 0;
    const char *const names[] = {appends ? directory : snapshot, appends ? log : directory, appends ? snapshot : log};
    int status = 0;
    bool is_found = false;
    for (size_t i = 0; status == 0 && !is_found && i < sizeof names / sizeof names[0]; i++) {
        text_t path = TEXT_INIT(0);
        redis_conf_path(conf, names[i], &path);
        is_found = !path.failed && has_contents(path.data);
        if (path.failed)
            status = fail(&launch->args, EXIT_OTHER, "out of memory");
        else if (is_found && !refuses)
            text_printf(&launch->front.warnings,
                        "%s has data of Redis, which is not loaded automatically; import it unless you already have, "
                        "and then move it away\n",
                        path.data);
        else if (is_found)
            status =
                fail(&launch->args, EXIT_USAGE,
                     "%s has data of Redis, which is not loaded automatically; start once with --data-dir %s, "
                     "and then run: datacake import %s (with a password, add --redis HOST:PORT --redis-password FILE; "
                     "if Redis is still running, use another --dir and datacake migrate)",
                     path.data, data_dir, path.data);
        text_free(&path);
    }
    return status;
}

/* `dir` may itself be a data directory, such as a restored backup or a directory of `datacake serve`. */
static int choose_default_directory(launch_t *launch)
{
    const char *dir = redis_conf_get(&launch->conf, SETTING_DIR, NULL), *base = dir == NULL ? "." : dir;
    cake__datadir_owner_t owner;
    if (*base == '~' || *base == '$')
        return fail(&launch->args, EXIT_USAGE, "dir begins with %c, which is not expanded; write the full path", *base);
    if (cake__datadir_read_owner(base, &owner) == 0 || may_exist(base, CAKE__DATADIR_UNFINISHED))
        launch_add(launch, "data-dir", "%s", base);
    else
        launch_add(launch, "data-dir", "%s%s" DATA_DIRECTORY, base, base[strlen(base) - 1] == '/' ? "" : "/");
    return launch->status;
}

int launch_choose_directory(launch_t *launch)
{
    const args_t *args = &launch->args;
    const bool is_given = args_has(args, "data-dir");
    launch->is_new = true;
    if (!is_given && strcasecmp(args_value(args, "storage", ""), "memory") == 0)
        return 0;
    const int status = is_given ? 0 : choose_default_directory(launch);
    if (status != 0)
        return status;
    const char *path = args_value(args, "data-dir", "");
    if (!args_has(args, "check") && cake__datadir_is_in_use(path))
        return fail(args, EXIT_OTHER, "another node is running in %s; stop it, or use another --dir and --port", path);
    launch->is_new = !may_exist(path, "node") && !may_exist(path, "store") && !may_exist(path, "registers") &&
                     !may_exist(path, CAKE__DATADIR_WAL) && !may_exist(path, CAKE__DATADIR_SNAPSHOTS);
    text_printf(&launch->front.notes, "the data directory is %s%s\n", path, launch->is_new ? ", which is new" : "");
    const bool joins = redis_conf_get(&launch->conf, SETTING_JOIN, NULL) != NULL;
    return joins ? 0 : check_redis_files(launch, path, launch->is_new && !is_given);
}

static int add_random_id(launch_t *launch)
{
    uint32_t number;
    if (getrandom(&number, sizeof number, 0) != (ssize_t)sizeof number)
        return fail(&launch->args, EXIT_OTHER, "cannot choose a random node ID; set --node-id");
    launch_add(launch, "node-id", "%u", 1 + number % UINT16_MAX);
    return launch->status;
}

/* The nodes 127.0.0.1:7001 and 127.0.0.1:7002, and also 10.0.0.1:7001 and 10.0.0.2:7001, get the IDs 1 and 2. */
static unsigned derive_id(const cake_addr_t *addr)
{
    const size_t network_len = addr->family == 4 ? 2 : 14;
    const bool is_loopback = addr->family == 4 && addr->ip[0] == 127;
    const bool is_plain = is_loopback || (addr->family == 4 && addr->ip[0] == 10 && addr->ip[1] == 0);
    const uint64_t network = is_plain ? 0 : XXH64(addr->ip, network_len, 0) % UINT16_MAX;
    const uint64_t host = addr->ip[network_len] * 256u + addr->ip[network_len + 1] + UINT16_MAX - 1u;
    const uint64_t port = (uint64_t)addr->port + UINT16_MAX - FIRST_NODE_PORT;
    return 1 +
           (unsigned)((network + (is_loopback ? host * PORT_STRIDE + port : host + port * PORT_STRIDE)) % UINT16_MAX);
}

int launch_choose_id(launch_t *launch)
{
    const args_t *args = &launch->args;
    const char *path = args_value(args, "data-dir", NULL);
    cake__datadir_owner_t owner;
    cake_addr_t addr;
    if (path != NULL && cake__datadir_read_owner(path, &owner) == 0) {
        launch_default(launch, "node-id", "%u", owner.node_id);
        launch_default(launch, "cluster-id", "%s", owner.cluster);
        launch_default(launch, "storage", "%s", owner.storage);
    }
    if (args_has(args, "node-id"))
        return 0;
    launch->front.can_change_id = launch->is_new;
    if (cake_addr_parse(args_value(args, "public", args_value(args, "listen", "")), &addr) != 0 || addr.port == 0)
        return add_random_id(launch);
    launch_add(launch, "node-id", "%u", derive_id(&addr));
    return 0;
}

/* This process has created the files, and the node has never been ready. The owner is removed last, so that a crash
 * cannot leave data without its node ID. */
int launch_change_id(launch_t *launch)
{
    static const char *const names[] = {CAKE__DATADIR_WAL, CAKE__DATADIR_SNAPSHOTS, "registers", "store", "node"};
    const char *dir = args_value(&launch->args, "data-dir", NULL);
    for (size_t i = 0; dir != NULL && i < sizeof names / sizeof names[0]; i++) {
        char path[CAKE__DATADIR_PATH_MAX + 32];
        (void)snprintf(path, sizeof path, "%s/%s", dir, names[i]);
        cake__datadir_remove_tree(path);
    }
    return add_random_id(launch);
}
