/* settings.c translates the Redis settings that concern neither addresses nor the data directory. */
#include "datadir/for_server.h"
#include "input/users_file.h"
#include "redis_server/launch.h"
#include "server/security.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include <datacake/redis.h>
#include <openssl/evp.h>

#define MAX_CLIENTS        1000000u
#define NAMES_PER_LINE_MAX 1500u /* A line of the log has room for this many bytes of names. */
/* The cluster key depends on these two values, so nodes with other values could not join. */
#define KEY_SALT       "datacake redis cluster key"
#define KEY_ITERATIONS 100000

static int create_default_user(launch_t *launch, const char *password)
{
    uint8_t salt[CAKE_PASSWORD_SALT_LEN];
    char hash[CAKE_PASSWORD_HASH_MAX], line[CAKE_PASSWORD_HASH_MAX + 32], message[CAKE_USERS_MESSAGE_MAX];
    int err = getrandom(salt, sizeof salt, 0) == (ssize_t)sizeof salt ? 0 : CAKE_EIO;
    if (err == 0)
        err = cake_password_hash((cake_slice_t){password, strlen(password)}, salt, hash);
    if (err == 0) {
        (void)snprintf(line, sizeof line, "default %s admin\n", hash);
        err = cake_users_parse((cake_slice_t){line, strlen(line)}, NULL, &launch->front.users, message);
    }
    return err == 0 ? 0 : fail(&launch->args, EXIT_OTHER, "cannot hash the password: %s", cake_strerror(err));
}

/* A password that protects the data must also protect the port for other nodes. The slow hash makes it expensive to
 * guess the password from recorded traffic. */
static int derive_cluster_key(launch_t *launch, const char *password)
{
    server_front_t *front = &launch->front;
    if (args_has(&launch->args, "cluster-key") || getenv(SECURITY_KEY_VARIABLE) != NULL)
        return 0;
    text_add(&front->notes, "the cluster key comes from requirepass, so all nodes need the same password\n");
    front->has_cluster_key =
        PKCS5_PBKDF2_HMAC(password, (int)strlen(password), (const unsigned char *)KEY_SALT, sizeof KEY_SALT - 1,
                          KEY_ITERATIONS, EVP_sha256(), sizeof front->cluster_key, front->cluster_key) == 1;
    return front->has_cluster_key ? 0 : fail(&launch->args, EXIT_OTHER, "cannot derive the cluster key");
}

/* In Redis, the password of the line `user default` overrides requirepass. The password is NULL if none is set. */
static int check_default_user(launch_t *launch, const char *password)
{
    const char *expected = redis_conf_get(&launch->conf, SETTING_PASSWORD_HASH, NULL);
    char actual[CAKE__DIGEST_LEN + 1];
    if (expected == NULL)
        return 0;
    cake__digest_t digest = cake__digest_begin();
    cake__digest_add(&digest, password, password == NULL ? 0 : strlen(password));
    if (!cake__digest_end(&digest, actual))
        return fail(&launch->args, EXIT_OTHER, "out of memory");
    if (password != NULL && strcmp(expected + 1, actual) == 0)
        return 0;
    return fail(&launch->args, EXIT_USAGE,
                "the line \"user default\" has another password than requirepass; remove the line, and set requirepass "
                "to the password that your clients use");
}

static int use_password(launch_t *launch, const char *password)
{
    if (args_has(&launch->args, "users"))
        return fail(&launch->args, EXIT_USAGE,
                    "requirepass and --users cannot be used together; add the user \"default\" to the users file");
    if (strlen(password) > CAKE_PASSWORD_MAX)
        return fail(&launch->args, EXIT_USAGE, "requirepass is too long; use at most %u bytes", CAKE_PASSWORD_MAX);
    int status = check_default_user(launch, password);
    if (status == 0)
        status = create_default_user(launch, password);
    return status != 0 ? status : derive_cluster_key(launch, password);
}

static int translate_password(launch_t *launch)
{
    const char *password = redis_conf_get(&launch->conf, SETTING_REQUIREPASS, NULL);
    const char *path = launch->conf.values[SETTING_REQUIREPASS_FILE];
    char read[CAKE_PASSWORD_MAX + 1], message[PLAIN_MESSAGE_MAX];
    if (path == NULL)
        return password == NULL ? check_default_user(launch, NULL) : use_password(launch, password);
    if (password != NULL)
        return fail(&launch->args, EXIT_USAGE, "requirepass and requirepass-file are both set; remove one of them");
    if (password_read(path, read, message) != 0)
        return fail(&launch->args, EXIT_USAGE, "requirepass-file must be the path of a file with the password: %s",
                    message);
    const int status = use_password(launch, read);
    explicit_bzero(read, sizeof read);
    return status;
}

static void translate_text(launch_t *launch, setting_t setting, const char *flag)
{
    const char *value = redis_conf_get(&launch->conf, setting, NULL);
    if (value != NULL)
        launch_default(launch, flag, "%s", value);
}

/* Redis accepts larger values than Datacake. Such a value asks for as much as possible. */
static void translate_number(launch_t *launch, setting_t setting, const char *flag, uint64_t less, uint64_t most)
{
    const char *value = redis_conf_get(&launch->conf, setting, NULL);
    if (value == NULL)
        return;
    const uint64_t number = strtoull(value, NULL, 10) - less;
    if (number > most)
        text_printf(&launch->front.warnings, "using --%s %llu, which is the maximum\n", flag, (unsigned long long)most);
    launch_default(launch, flag, "%llu", (unsigned long long)(number > most ? most : number));
}

static void translate_path(launch_t *launch, setting_t setting, const char *flag)
{
    const char *value = redis_conf_get(&launch->conf, setting, NULL);
    text_t path = TEXT_INIT(0);
    if (value == NULL)
        return;
    redis_conf_path(&launch->conf, value, &path);
    if (path.failed)
        launch->status = fail(&launch->args, EXIT_OTHER, "out of memory");
    else
        launch_default(launch, flag, "%s", path.data);
    text_free(&path);
}

static bool is_nonzero(const launch_t *launch, setting_t setting)
{
    const char *value = redis_conf_get(&launch->conf, setting, "0");
    return value[strspn(value, "0")] != 0;
}

static int translate_tls(launch_t *launch)
{
    const args_t *args = &launch->args;
    if (!is_nonzero(launch, SETTING_TLS_PORT)) {
        if (launch->conf.values[SETTING_TLS_CERT] != NULL)
            text_add(&launch->front.warnings, "ignoring tls-cert-file, because tls-port is not set\n");
        return 0;
    }
    if (is_nonzero(launch, SETTING_PORT))
        return fail(args, EXIT_USAGE, "a node has only one Redis port; set either port or tls-port to 0");
    if (strcmp(redis_conf_get(&launch->conf, SETTING_TLS_AUTH_CLIENTS, "yes"), "yes") == 0)
        return fail(args, EXIT_USAGE,
                    "the Redis port cannot verify client certificates, which Redis requires by default; set "
                    "tls-auth-clients no, and protect the port with requirepass");
    translate_path(launch, SETTING_TLS_CERT, "redis-cert");
    translate_path(launch, SETTING_TLS_KEY, "redis-key");
    if (!args_has(args, "redis-cert") || !args_has(args, "redis-key"))
        return fail(args, EXIT_USAGE, "tls-port requires tls-cert-file and tls-key-file");
    return 0;
}

static void translate_log_level(launch_t *launch)
{
    static const char *const levels[][2] = {{"debug", "debug"}, {"warning", "warn"}, {"nothing", "error"}};
    for (size_t i = 0; i < sizeof levels / sizeof levels[0]; i++)
        if (strcmp(redis_conf_get(&launch->conf, SETTING_LOGLEVEL, ""), levels[i][0]) == 0)
            launch_default(launch, "log-level", "%s", levels[i][1]);
}

static void list_names(text_t *lines, const char *introduction, const text_t *names)
{
    for (size_t at = 0, len = 0; at < names->len; at += len + 2) {
        len = names->len - at - 2;
        if (len > NAMES_PER_LINE_MAX)
            len = NAMES_PER_LINE_MAX + strcspn(names->data + at + NAMES_PER_LINE_MAX, ",");
        text_printf(lines, "%s: %.*s\n", introduction, (int)len, names->data + at);
    }
}

bool launch_is_cluster_enabled(const launch_t *launch)
{
    return strcmp(redis_conf_get(&launch->conf, SETTING_CLUSTER_ENABLED, "no"), "yes") == 0;
}

static bool has_flag_for_db_0(const launch_t *launch)
{
    const char *given[ARGS_VALUES_MAX];
    const size_t count = args_values(&launch->args, "redis-db", given, ARGS_VALUES_MAX);
    bool has_flag = false;
    for (size_t i = 0; i < count; i++)
        has_flag |= strncmp(given[i], "0=", 2) == 0;
    return has_flag;
}

int launch_translate_settings(launch_t *launch)
{
    launch_add(launch, "redis-db", "*=consistent"); /* A --redis-db flag for one database overrides this flag. */
    if (launch_is_cluster_enabled(launch) && !has_flag_for_db_0(launch))
        launch_add(launch, "redis-db", "0=consistent,sharded");
    translate_log_level(launch);
    translate_text(launch, SETTING_MAXMEMORY, "redis-maxmemory");
    translate_text(launch, SETTING_MAXMEMORY_POLICY, "redis-maxmemory-policy");
    translate_text(launch, SETTING_EVENTS, "redis-events");
    translate_text(launch, SETTING_OUTPUT_LIMITS, "redis-output-buffer-limit");
    translate_number(launch, SETTING_MAXCLIENTS, "redis-max-clients", 0, MAX_CLIENTS);
    translate_number(launch, SETTING_MAX_BULK, "max-value-mib", 0, CAKE_REDIS_STRING_MAX >> 20);
    /* Redis counts its main thread among the I/O threads. */
    translate_number(launch, SETTING_IO_THREADS, "redis-io-threads", 1, CAKE_REDIS_IO_THREADS_MAX);
    translate_path(launch, SETTING_UNIXSOCKET, "redis-socket");
    if (args_has(&launch->args, "redis-socket") && is_nonzero(launch, SETTING_UNIXSOCKETPERM))
        translate_text(launch, SETTING_UNIXSOCKETPERM, "redis-socket-mode");
    list_names(&launch->front.warnings, "ignoring Redis settings that Datacake does not support",
               &launch->conf.unsupported);
    list_names(&launch->front.notes, "ignoring Redis settings that do not apply to Datacake",
               &launch->conf.without_effect);
    const int status = translate_tls(launch);
    return status != 0 ? status : translate_password(launch);
}
