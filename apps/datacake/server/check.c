/* check.c validates a configuration as check.h describes. */
#include "server/check.h"

#include "server/addresses.h"
#include "datadir/for_server.h"
#include "server/groups.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdio.h>
#include <unistd.h>

int check_certificates(const args_t *args, cake_env_t *env, const security_t *security, log_t *log)
{
    const char *redis_certificate = args_value(args, "redis-cert", NULL);
    const char *flags = "--tls-cert, --tls-key and --tls-ca";
    cake_tls_t *node_tls = NULL, *redis_tls = NULL;
    int err = security->tls.cert_file == NULL ? 0 : env->ops->tls_open(env, &security->tls, &node_tls);
    if (err == 0 && redis_certificate != NULL) {
        flags = "--redis-cert and --redis-key";
        err = env->ops->tls_open_public(env, redis_certificate, args_value(args, "redis-key", NULL), &redis_tls);
    }
    if (node_tls != NULL)
        env->ops->tls_close(node_tls);
    if (redis_tls != NULL)
        env->ops->tls_close(redis_tls);
    if (err == 0)
        return 0;
    char why[LOG_KEPT_MAX];
    log_kept(log, cake_strerror(err), why);
    return fail(args, EXIT_OTHER, "%s; check %s", why, flags);
}

/* Checks that the node may write to the entries of a directory, and counts the database files of lanes among them. A
 * missing directory passes, because a start creates it. */
static int inspect_directory(const args_t *args, const char *path, unsigned *lanes)
{
    DIR *directory = opendir(path);
    *lanes = 0;
    if (directory == NULL)
        return errno == ENOENT ? 0 : fail(args, EXIT_OTHER, "cannot read %s: %s", path, strerror(errno));
    int status = 0;
    for (const struct dirent *entry; status == 0 && (entry = readdir(directory)) != NULL;) {
        const char *name = entry->d_name;
        const bool is_lane = fnmatch("lane-???.sqlite", name, 0) == 0 || fnmatch("lane-???.mdb", name, 0) == 0;
        const bool is_written = is_lane || strcmp(name, "lock") == 0 || strcmp(name, "generation") == 0 ||
                                strcmp(name, "last.position") == 0 || fnmatch("*.segment", name, 0) == 0;
        *lanes += is_lane;
        if (is_written && faccessat(dirfd(directory), name, R_OK | W_OK, 0) != 0)
            status =
                fail(args, EXIT_OTHER, "cannot write to %s/%s: %s; give the node's user all files of the directory",
                     path, name, strerror(errno));
    }
    closedir(directory);
    return status;
}

/* The storage backends cannot be opened while the node runs, so the check looks only at the names of their files. */
static int check_files(const check_setup_t *setup, const cake__datadir_t *datadir)
{
    static const char *const others[] = {"", "/registers", "/" CAKE__DATADIR_WAL, "/" CAKE__DATADIR_SNAPSHOTS};
    unsigned lanes;
    int status = inspect_directory(setup->args, datadir->store_path, &lanes);
    if (status == 0 && lanes != 0 && lanes != setup->lanes && !datadir->is_unowned)
        return fail(setup->args, EXIT_OTHER,
                    "%s was created with --lanes %u, not %u; use the original value, or a different --data-dir",
                    datadir->path, lanes, setup->lanes);
    for (size_t i = 0; status == 0 && i < sizeof others / sizeof others[0]; i++) {
        char path[CAKE__DATADIR_PATH_MAX + 16];
        snprintf(path, sizeof path, "%s%s", datadir->path, others[i]);
        status = inspect_directory(setup->args, path, &lanes);
    }
    return status;
}

const cake__setting_names_t datadir_flags = {"--data-dir", "--node-id", "--cluster-id", "--storage",
                                             "\"datacake restore\""};

static int check_data_directory(const check_setup_t *setup, const char *path)
{
    const args_t *args = setup->args;
    cake__datadir_t datadir;
    if (cake__datadir_check(&datadir, &datadir_flags, path, setup->node_id, args_setting(args, "cluster-id"),
                            setup->storage_name) != 0)
        return fail(args, EXIT_OTHER, "%s", datadir.message);
    if (strcmp(setup->storage_name, "memory") == 0)
        return 0;
    const int status = groups_check_modes(args, datadir.path, setup->redis, setup->log);
    return status != 0 ? status : check_files(setup, &datadir);
}

int check_without_starting(const check_setup_t *setup)
{
    const char *path = args_value(setup->args, "data-dir", NULL);
    int status = addresses_check_local(setup->args);
    if (status == 0 && path != NULL)
        status = check_data_directory(setup, path);
    if (status != 0)
        return status;
    security_warn_of_ends(setup->args, setup->log);
    printf("The configuration of node %u is valid.\n", setup->node_id);
    return EXIT_DONE;
}
