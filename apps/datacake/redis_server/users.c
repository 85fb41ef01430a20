/* users.c translates the passwords and users of a redis.conf, and protects the two ports that Redis lacks. */
#include "datadir/for_server.h"
#include "input/users_file.h"
#include "redis_server/launch.h"
#include "server/security.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#define TOKEN_FILE "datacake-http-token"
#define KEY_FILE   "datacake-cluster-key"

bool launch_has_cluster_key(const launch_t *launch)
{
    return launch->front.has_cluster_key || args_has(&launch->args, "cluster-key") ||
           getenv(CAKE__KEY_VARIABLE) != NULL;
}

/* ---- ACL users --------------------------------------------------------------------------------------------------- */

static int read_acl(launch_t *launch)
{
    const redis_conf_t *conf = &launch->conf;
    server_front_t *front = &launch->front;
    front->acl_sources.path = launch_path(launch, SETTING_ACLFILE);
    front->redis.load_acl = front->acl_sources.path != NULL ? server_request_acl_load : NULL;
    front->acl_sources.lines = conf->user_lines.data;
    front->acl_sources.denials = redis_conf_get(conf, SETTING_DENIALS, NULL);
    for (size_t i = 0; i < conf->port_value_count; i++)
        if (conf->port_values[i].setting == cake__redis_find_setting("acl-pubsub-default"))
            front->acl_sources.opens_channels = strcasecmp(conf->port_values[i].text, "allchannels") == 0;
    const acl_sources_t *sources = &front->acl_sources;
    if (launch->status != 0 || (sources->path == NULL && sources->lines == NULL && sources->denials == NULL))
        return launch->status;
    if (front->acl_sources.denials != NULL && args_has(&launch->args, "users"))
        return fail(&launch->args, EXIT_USAGE,
                    "rename-command cannot restrict the users of --users; define the users in an aclfile instead");
    if (!acl_file_read(&front->acl_sources, &front->acl))
        return fail(&launch->args, EXIT_USAGE, "cannot define the users: %s", front->acl.summary.message);
    front->redis.acl = front->acl.users;
    if (front->acl_sources.denials != NULL)
        text_printf(&front->warnings,
                    "applying rename-command as the ACL rules \"%s\"; the commands get no new names, and users whom "
                    "ACL SETUSER creates can still run them\n",
                    front->acl_sources.denials);
    return 0;
}

/* ---- The password ------------------------------------------------------------------------------------------------ */

/* A password that protects the data must also protect the port for other nodes. */
static int use_password(launch_t *launch, const char *password)
{
    if (args_has(&launch->args, "users"))
        return fail(&launch->args, EXIT_USAGE,
                    "requirepass and --users cannot be used together; add the user \"default\" to the users file");
    if (strlen(password) > CAKE_PASSWORD_MAX)
        return fail(&launch->args, EXIT_USAGE, "requirepass is too long; use at most %u bytes", CAKE_PASSWORD_MAX);
    server_front_t *front = &launch->front;
    if (!server_front_set_password(front, password))
        return fail(&launch->args, EXIT_OTHER, "cannot hash the password");
    const int status = read_acl(launch);
    if (status != 0 || front->acl.summary.limits_default) /* The password would give more rights over HTTP. */
        return status;
    front->has_default_user = true;
    front->has_cluster_key = !launch_has_cluster_key(launch);
    if (front->has_cluster_key)
        text_add(&front->notes, "the cluster key comes from requirepass, so all nodes need the same password\n");
    return 0;
}

int launch_translate_users(launch_t *launch)
{
    const char *password = redis_conf_get(&launch->conf, SETTING_REQUIREPASS, NULL);
    const char *path = launch->conf.values[SETTING_REQUIREPASS_FILE];
    char read[CAKE_PASSWORD_MAX + 1], message[PLAIN_MESSAGE_MAX];
    if (path == NULL)
        return password == NULL ? read_acl(launch) : use_password(launch, password);
    if (password != NULL)
        return fail(&launch->args, EXIT_USAGE, "requirepass and requirepass-file are both set; remove one of them");
    if (password_read(path, read, message) != 0)
        return fail(&launch->args, EXIT_USAGE, "requirepass-file must be the path of a file with the password: %s",
                    message);
    const int status = use_password(launch, read);
    explicit_bzero(read, sizeof read);
    return status;
}

/* ---- Generated secrets ------------------------------------------------------------------------------------------- */

static int create_secret(const launch_t *launch, const char *dir, const char *name)
{
    char text[SECURITY_KEY_TEXT_MAX];
    const bool is_created = (mkdir(dir, 0700) == 0 || errno == EEXIST) && security_generate_key(text) &&
                            cake__datadir_write_file(dir, name, text) == 0;
    explicit_bzero(text, sizeof text);
    return is_created ? 0
                      : fail(&launch->args, EXIT_OTHER, "cannot create %s/%s: %s; check dir and its permissions", dir,
                             name, strerror(errno));
}

/* Gives the flag a file in `dir`, which the first start creates. A check changes nothing, so it needs no file. */
static int use_secret(launch_t *launch, const char *flag, const char *name, const char *purpose, bool may_create)
{
    const char *dir = redis_conf_get(&launch->conf, SETTING_DIR, ".");
    char path[CAKE__DATADIR_PATH_MAX + 32];
    if (strlen(dir) >= CAKE__DATADIR_PATH_MAX)
        return fail(&launch->args, EXIT_USAGE, "dir must be shorter than %u bytes", (unsigned)CAKE__DATADIR_PATH_MAX);
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    const bool is_missing = access(path, F_OK) != 0 && errno == ENOENT;
    if (is_missing && !may_create)
        return fail(&launch->args, EXIT_USAGE,
                    "this node needs the key of its cluster in %s, or else --cluster-key; copy that file from another "
                    "node, or if no node has a key, create it with datacake keygen and copy it to all nodes",
                    path);
    text_printf(&launch->front.notes, "%s requires the secret in %s (--%s)\n", purpose, path, flag);
    if (is_missing && args_has(&launch->args, "check"))
        return 0;
    const int status = is_missing ? create_secret(launch, dir, name) : 0;
    if (status == 0)
        launch_add(launch, flag, "%s", path);
    return status;
}

/* ACL users, and the permissions of a Unix socket, protect only the Redis port. Every local user can reach a loopback
 * port, so the HTTP port and the port for other nodes then get their own secrets, unless a flag asks for the port. */
int launch_protect_other_ports(launch_t *launch)
{
    const args_t *args = &launch->args;
    const bool has_users = launch->front.has_default_user || args_has(args, "users");
    int status = 0;
    if (!launch->front.acl.summary.limits_default && (args_has(args, "redis") || args_has(args, "redis-cluster")))
        return 0;
    /* A generated key would separate the node from a cluster that exists already. */
    const bool creates_cluster = launch->is_new && !args_has(args, "seed");
    if (!launch_has_cluster_key(launch) && !args_has(args, "listen"))
        status = use_secret(launch, "cluster-key", KEY_FILE, "the port for other nodes", creates_cluster);
    if (status == 0 && !has_users && !args_has(args, "http-token") && !args_has(args, "http"))
        status = use_secret(launch, "http-token", TOKEN_FILE, "the HTTP port", true);
    return status;
}
