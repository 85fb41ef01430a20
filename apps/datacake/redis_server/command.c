/* command.c implements `datacake redis`, as launch.h describes. */
#include "redis_server/launch.h"

#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#define ID_ATTEMPTS_MAX 8u

/* A flag with line 0 would hide the values that --config has for the same flag. */
static unsigned choose_line(const args_t *args, const flag_t *flag)
{
    unsigned line = UINT_MAX;
    for (size_t i = 0; i < args->given_count; i++)
        if (args->given[i].flag == flag && args->given[i].line < line)
            line = args->given[i].line;
    return line == UINT_MAX ? 0 : line;
}

static const char *keep(launch_t *launch, const char *format, va_list list) __attribute__((format(printf, 2, 0)));

static const char *keep(launch_t *launch, const char *format, va_list list)
{
    char *value = NULL;
    if (launch->status == 0 && launch->owned_count == ARGS_VALUES_MAX)
        launch->status = fail(&launch->args, EXIT_USAGE, "too many flags; the limit is %u", ARGS_VALUES_MAX);
    if (launch->status == 0 && vasprintf(&value, format, list) < 0)
        launch->status = fail(&launch->args, EXIT_OTHER, "out of memory");
    if (launch->status != 0)
        return NULL;
    launch->owned[launch->owned_count++] = value;
    return value;
}

const char *launch_keep(launch_t *launch, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    const char *value = keep(launch, format, list);
    va_end(list);
    return value;
}

const char *launch_path(launch_t *launch, setting_t setting)
{
    const char *value = redis_conf_get(&launch->conf, setting, NULL);
    text_t path = TEXT_INIT(0);
    if (value == NULL)
        return NULL;
    redis_conf_path(&launch->conf, value, &path);
    if (path.failed)
        launch->status = fail(&launch->args, EXIT_OTHER, "out of memory");
    value = path.failed ? NULL : launch_keep(launch, "%s", path.data);
    text_free(&path);
    return value;
}

static void add_flag(launch_t *launch, const char *name, const char *format, va_list list)
    __attribute__((format(printf, 3, 0)));

static void add_flag(launch_t *launch, const char *name, const char *format, va_list list)
{
    const char *value = keep(launch, format, list);
    const flag_t *flag = cake__flag_find(name);
    if (value != NULL)
        launch->status = args_add(&launch->args, flag, value, choose_line(&launch->args, flag));
}

void launch_add(launch_t *launch, const char *name, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    add_flag(launch, name, format, list);
    va_end(list);
}

void launch_default(launch_t *launch, const char *name, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    if (!args_has(&launch->args, name))
        add_flag(launch, name, format, list);
    va_end(list);
}

/* ---- Arguments --------------------------------------------------------------------------------------------------- */

static int report_conf(launch_t *launch, int err)
{
    return err == 0 ? 0 : fail(&launch->args, err == CAKE_ENOMEM ? EXIT_OTHER : EXIT_USAGE, "%s", launch->conf.message);
}

static bool is_flag(const char *word)
{
    return strncmp(word, "--", 2) == 0;
}

static int read_serve_flag(launch_t *launch, const flag_t *flag, char *const *values, size_t count)
{
    if (count != (flag->value != NULL))
        return fail(&launch->args, EXIT_USAGE, "--%s %s; see: datacake help serve", flag->name,
                    flag->value == NULL ? "does not accept a value" : "requires one value");
    return args_add(&launch->args, flag, count == 0 ? NULL : values[0], 0);
}

/* Reads the flag at words[0] with its values, and sets *used to the number of words that it has consumed. As with
 * redis-server, the values reach up to the next flag. Only a flag with exactly one value may have a value like --x. */
static int read_flag(launch_t *launch, char *const *words, size_t count, size_t *used)
{
    char name[64], *attached = strpbrk(words[0], "= ");
    (void)snprintf(name, sizeof name, "%.*s", (int)strcspn(words[0] + 2, "= "), words[0] + 2);
    const flag_t *flag = cake__flag_find(name);
    directive_t directive;
    const bool is_directive = directive_find(name, &directive);
    const bool has_one_value = flag != NULL ? flag->value != NULL : is_directive && directive_has_one_value(&directive);
    size_t value_count = 0;
    if (attached != NULL)
        attached++;
    else if (has_one_value)
        value_count = count > 1;
    else
        while (flag == NULL && value_count + 1 < count && !is_flag(words[value_count + 1]))
            value_count++;
    *used = 1 + value_count;
    char *const *values = attached != NULL ? &attached : words + 1;
    value_count += attached != NULL;
    if (flag != NULL)
        return read_serve_flag(launch, flag, values, value_count);
    const int err = redis_conf_set(&launch->conf, name, values, value_count);
    const bool is_secret =
        strcasecmp(name, "requirepass") == 0 || strcasecmp(name, "masterauth") == 0 || strcasecmp(name, "user") == 0;
    for (size_t i = 0; is_secret && i < value_count; i++)
        memset(values[i], '*', strlen(values[i])); /* Other users can read the arguments with ps. */
    return report_conf(launch, err);
}

static int read_arguments(launch_t *launch, char *const *words, size_t count)
{
    const bool has_file = count > 0 && (words[0][0] != '-' || words[0][1] == 0);
    int status = has_file ? report_conf(launch, redis_conf_read_file(&launch->conf, words[0])) : 0;
    for (size_t i = has_file, used = 0; status == 0 && i < count; i += used) {
        if (!is_flag(words[i]))
            return fail(&launch->args, EXIT_USAGE,
                        "argument %zu is not a flag; usage: datacake redis [FILE] [--name value]...", i + 1);
        status = read_flag(launch, words + i, count - i, &used);
    }
    const char *config = args_value(&launch->args, "config", NULL);
    if (status != 0)
        return status;
    return config != NULL ? args_read_file(&launch->args, config) : args_check_paths(&launch->args);
}

/* ---- The command ------------------------------------------------------------------------------------------------- */

static int prepare(launch_t *launch)
{
    static int (*const steps[])(launch_t *) = {launch_choose_directory, launch_translate_settings,
                                               launch_translate_users, launch_choose_addresses, launch_choose_id};
    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++) {
        const int status = steps[i](launch);
        if (status != 0 || launch->status != 0)
            return status != 0 ? status : launch->status;
    }
    const server_front_t *front = &launch->front;
    const bool has_failed = front->warnings.failed || front->notes.failed || front->seeds.failed;
    return has_failed ? fail(&launch->args, EXIT_OTHER, "out of memory") : 0;
}

static int serve(launch_t *launch)
{
    for (unsigned attempt = 1;; attempt++) {
        launch->front.can_change_id &= attempt < ID_ATTEMPTS_MAX;
        launch->front.is_id_taken = false;
        int status = server_serve(&launch->args, &launch->front);
        if (launch->front.is_id_taken)
            status = launch_change_id(launch);
        if (!launch->front.is_id_taken || status != 0)
            return status;
    }
}

/* The reason for a failure goes to the log file, so the original standard error gets a line that points there. */
static int serve_with_log_file(launch_t *launch)
{
    const log_file_t *file = &launch->front.log_file;
    const int original = file->path == NULL ? -1 : fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    const int status = serve(launch);
    if (original >= 0 && status != 0 && file->was_opened)
        (void)dprintf(original, "datacake redis: the node has stopped with an error; see %s\n", file->path);
    if (original >= 0)
        close(original);
    return status;
}

static void request_stop(void)
{
    (void)kill(getpid(), SIGTERM);
}

static void free_launch(launch_t *launch)
{
    for (size_t i = 0; i < launch->owned_count; i++)
        free(launch->owned[i]);
    explicit_bzero(&launch->front.credential, sizeof launch->front.credential);
    acl_file_free(&launch->front.acl);
    text_free(&launch->front.warnings);
    text_free(&launch->front.notes);
    text_free(&launch->front.seeds);
    redis_conf_free(&launch->conf);
    args_free(&launch->args);
}

static int run(const args_t *given)
{
    for (size_t i = 0; i < given->operand_count; i++) {
        if (strcmp(given->operands[i], "--help") == 0 || strcmp(given->operands[i], "-h") == 0) {
            command_help(given->command);
            return EXIT_DONE;
        }
    }
    const command_t command = {.name = given->command->name, .flags = cake__flags};
    launch_t launch = {.args = {.command = &command},
                       .front = {.announces_redis = true, .redis.shut_down = request_stop}};
    int status = read_arguments(&launch, given->operands, given->operand_count);
    if (status == 0)
        status = prepare(&launch);
    if (status == 0)
        status = serve_with_log_file(&launch);
    free_launch(&launch);
    return status;
}

/* The table serves only the help. directives.c and the table of settings list all flags. */
static const flag_t flags[] = {
    {"port", "N",
     "The Redis port. The port for other nodes is N + 622, and the HTTP port is N + 1622. Default: 6379, and therefore "
     "7001 and 8001."},
    {"bind", "IP",
     "The address on which Redis clients and other nodes reach this node. The Redis port accepts several addresses. "
     "An address other than loopback requires a password. Default: 127.0.0.1."},
    {"dir", "DIR", "The node keeps its data in DIR/datacake-data. Default: the current directory."},
    {"join", "HOST[:PORT]",
     "Joins the cluster of the node that has this Redis address. The node remembers the address, and never creates a "
     "cluster of its own. Repeatable. Default port: 6379."},
    {"requirepass", "PASSWORD",
     "The password of the user \"default\", for Redis and HTTP clients. Without --cluster-key, the password also "
     "protects the traffic between nodes, so all nodes need the same password. To change it, see datacake help config. "
     "Default: no password."},
    {"requirepass-file", "FILE", "Reads that password from a file."},
    {"protected-mode", "MODE",
     "yes or no. With no, clients on other machines may connect without a password. Default: yes."},
    {"cluster-enabled", "MODE",
     "yes or no. With yes, database 0 is sharded, and --port serves Redis Cluster clients. To serve other clients too, "
     "add --redis IP:PORT. Default: no."},
    {"maxmemory", "SIZE", "The maximum memory of all databases, such as 4gb. Default: no limit."},
    {"maxmemory-policy", "POLICY", "The eviction policy at that limit, such as allkeys-lru. Default: noeviction."},
    {NULL, NULL, NULL},
};

const command_t redis_command = {
    .name = "redis",
    .operands = "[FILE]",
    .summary = "run a durable Redis server, alone or as a node of a cluster",
    .details = "Runs the server of datacake serve with consistent Redis databases. FILE is a redis.conf. As with\n"
               "redis-server, every directive is also a flag, and flags override the file. The log names the\n"
               "directives that are ignored. All flags of datacake serve are accepted too, such as --check.\n\n"
               "These commands start a cluster of three nodes on one machine:\n\n"
               "  datacake redis\n"
               "  datacake redis --port 6380 --dir b --join 6379\n"
               "  datacake redis --port 6381 --dir c --join 6379\n\n"
               "To spread the keys of database 0 over the nodes, run: datacake config set db.0 consistent,sharded",
    .flags = flags,
    .parses_arguments = true,
    .run = run,
};
