/* security.c: see security.h. */
#include "server/security.h"

#include "input/plain.h"

#include <errno.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#define KEYS_TEXT_MAX    16384u
#define PEM_TEXT_MAX     (1u << 20)
#define CERTIFICATE_DAYS 14 /* before its end one is told of */
#define KEY_DIGITS       (2u * CAKE_CLUSTER_KEY_LEN)

static int wrong(security_t *security, const char *format, ...) __attribute__((format(printf, 2, 3)));

static int wrong(security_t *security, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    vsnprintf(security->message, sizeof(security->message), format, list);
    va_end(list);
    return CAKE_EINVAL;
}

/* ---- keys -------------------------------------------------------------------------------------------------------- */

static int digit_of(char c)
{
    static const char digits[] = "0123456789abcdef";
    char lower = c >= 'A' && c <= 'F' ? (char)(c - 'A' + 'a') : c;
    const char *at = lower == 0 ? NULL : strchr(digits, lower);
    return at == NULL ? -1 : (int)(at - digits);
}

static bool parse_key(const char *text, uint8_t out[CAKE_CLUSTER_KEY_LEN])
{
    if (strlen(text) != KEY_DIGITS)
        return false;
    for (size_t i = 0; i < CAKE_CLUSTER_KEY_LEN; i++) {
        int high = digit_of(text[2 * i]), low = digit_of(text[2 * i + 1]);
        if (high < 0 || low < 0)
            return false;
        out[i] = (uint8_t)(high * 16 + low);
    }
    return true;
}

static int parse_line(security_t *security, const char *where, unsigned number, char *line)
{
    char *save = NULL;
    line[strcspn(line, "#")] = 0;
    for (char *word = strtok_r(line, ", \t\r", &save); word != NULL; word = strtok_r(NULL, ", \t\r", &save)) {
        if (security->key_count == CAKE_CLUSTER_KEYS_MAX)
            return wrong(security,
                         "%s: more than %d keys; keep only the current key and the key that you are rotating to", where,
                         CAKE_CLUSTER_KEYS_MAX);
        if (!parse_key(word, security->keys[security->key_count]))
            return wrong(security, "%s:%u: a key must be %u hexadecimal digits; create one with: datacake keygen",
                         where, number, KEY_DIGITS);
        security->key_count++;
    }
    return 0;
}

int security_parse_keys(security_t *security, const char *where, char *text)
{
    unsigned number = 0;
    int err = 0;
    for (char *line = text; line != NULL && err == 0; number++) {
        char *end = strchr(line, '\n');
        if (end != NULL)
            *end++ = 0;
        err = parse_line(security, where, number + 1, line);
        line = end;
    }
    if (err == 0 && security->key_count == 0)
        return wrong(security, "%s contains no key; create one with: datacake keygen", where);
    return err;
}

static int read_key_file(security_t *security, const char *path)
{
    text_t text = TEXT_INIT(0);
    char message[PLAIN_MESSAGE_MAX];
    int err = plain_read_file(path, KEYS_TEXT_MAX, &text, message);
    if (err == CAKE_EIO || err == CAKE_ENOMEM)
        err = wrong(security, "cannot read the cluster key in %s: %s", path, message);
    else if (err != 0 || (text.len > 0 && strlen(text.data) != text.len))
        err =
            wrong(security, "%s is not a cluster key file; each line must be %u hexadecimal digits", path, KEY_DIGITS);
    else
        err = security_parse_keys(security, path, text.data == NULL ? message : text.data);
    text_free_secret(&text);
    return err;
}

static int read_keys(security_t *security, const args_t *args)
{
    const char *path = args_value(args, "cluster-key", NULL), *given = getenv(CAKE__KEY_VARIABLE);
    if (path != NULL)
        return read_key_file(security, path);
    if (given == NULL)
        return 0;
    char text[KEYS_TEXT_MAX + 1];
    int len = snprintf(text, sizeof(text), "%s", given);
    int err = len > (int)KEYS_TEXT_MAX ? wrong(security, CAKE__KEY_VARIABLE " is too long")
                                       : security_parse_keys(security, CAKE__KEY_VARIABLE, text);
    explicit_bzero(text, sizeof(text));
    return err;
}

/* ---- certificates ------------------------------------------------------------------------------------------------ */

/* Of flags that are given together or not at all: paths[0] is NULL then. */
static int read_paths(security_t *security, const args_t *args, const char *const names[], size_t count,
                      const char *all, const char *paths[])
{
    size_t given = 0;
    for (size_t i = 0; i < count; i++) {
        paths[i] = args_value(args, names[i], NULL);
        given += paths[i] != NULL;
    }
    if (given != 0 && given != count)
        return wrong(security, "use %s together, or omit all of them", all);
    for (size_t i = 0; i < given; i++) {
        FILE *file = fopen(paths[i], "re");
        if (file == NULL)
            return wrong(security, "cannot read --%s %s: %s", names[i], paths[i], strerror(errno));
        fclose(file);
    }
    return 0;
}

/* The text of a file that begins with a mark or is in UTF-16; false: it is as TLS takes it. */
static bool has_mark(const char *path)
{
    unsigned char head[2] = {'-', '-'};
    FILE *file = fopen(path, "re");
    size_t len = file == NULL ? 0 : fread(head, 1, sizeof(head), file);
    if (file != NULL)
        fclose(file);
    return len == sizeof(head) && (head[0] >= 0x80 || head[0] == 0 || head[1] == 0);
}

/* A copy in memory takes the place of such a file. */
static int make_plain(security_t *security, size_t at, const char **path)
{
    text_t text = TEXT_INIT(0);
    char message[PLAIN_MESSAGE_MAX] = "";
    if (!has_mark(*path))
        return 0;
    int err = plain_read_file(*path, PEM_TEXT_MAX, &text, message);
    int file = err == 0 ? memfd_create("pem", MFD_CLOEXEC) : -1;
    bool is_made = file > 0 && write(file, text.data, text.len) == (ssize_t)text.len;
    text_free_secret(&text);
    security->plain[at].file = file > 0 ? file : 0;
    if (!is_made)
        return wrong(security, "cannot read %s: %s", *path, err == 0 ? strerror(errno) : message);
    snprintf(security->plain[at].path, sizeof(security->plain[at].path), "/proc/self/fd/%d", file);
    *path = security->plain[at].path;
    return 0;
}

static int read_files(security_t *security, const args_t *args)
{
    static const char *const names[] = {"tls-cert", "tls-key", "tls-ca"};
    const char *paths[3];
    int err = read_paths(security, args, names, 3, "--tls-cert, --tls-key and --tls-ca", paths);
    for (size_t i = 0; i < 3 && err == 0 && paths[i] != NULL; i++)
        err = make_plain(security, i, &paths[i]);
    security->tls = (cake_tls_config_t){.cert_file = paths[0], .key_file = paths[1], .ca_file = paths[2]};
    return err;
}

int security_read_http(security_t *security, const args_t *args, SSL_CTX **out)
{
    static const char *const names[] = {"http-cert", "http-key"};
    const char *paths[2];
    int err = read_paths(security, args, names, 2, "--http-cert and --http-key", paths);
    *out = NULL;
    if (err != 0 || paths[0] == NULL)
        return err;
    return http_certificate_read(paths[0], paths[1], out, security->message, sizeof(security->message));
}

int security_read(security_t *security, const args_t *args)
{
    memset(security, 0, sizeof(*security));
    int err = read_keys(security, args);
    return err != 0 ? err : read_files(security, args);
}

void security_wipe(security_t *security)
{
    for (size_t i = 0; i < 3; i++)
        if (security->plain[i].file > 0)
            close(security->plain[i].file);
    explicit_bzero(security, sizeof(*security));
}

void security_configure(const security_t *security, cake_node_config_t *config)
{
    config->cluster_keys = (const uint8_t(*)[CAKE_CLUSTER_KEY_LEN])security->keys;
    config->cluster_key_count = security->key_count;
    config->tls = security->tls.cert_file == NULL ? NULL : &security->tls;
}

static void reload_keys(cake_node_t *node, const security_t *security, const log_t *log)
{
    int err = cake_node_reload_keys(node, (const uint8_t(*)[CAKE_CLUSTER_KEY_LEN])security->keys, security->key_count);
    if (err == 0)
        log_line(log, CAKE_LOG_INFO, "reloaded %zu cluster key%s; the first key is used to encrypt",
                 security->key_count, security->key_count == 1 ? "" : "s");
    else
        log_line(log, CAKE_LOG_ERROR, "cannot reload the cluster keys, keeping the old ones: %s", cake_strerror(err));
}

static int reload_tls(cake_node_t *node, const security_t *security, const args_t *args, const log_t *log)
{
    const char *path = args_value(args, "tls-cert", "");
    int err = security->tls.cert_file == NULL ? 0 : cake_node_reload_tls(node, &security->tls);
    if (err != 0)
        log_line(log, CAKE_LOG_ERROR, "cannot reload the node certificate, keeping the old one%s: %s: %s",
                 security->key_count > 0 ? " and the old cluster keys" : "", path, cake_strerror(err));
    else if (security->tls.cert_file != NULL)
        log_line(log, CAKE_LOG_INFO, "reloaded the certificate in %s", path);
    return err;
}

void security_warn(const args_t *args, const log_t *log)
{
    static const char *const names[] = {"cluster-key", "tls-key", "http-key", "redis-key", "http-token", "users"};
    struct stat info;
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        const char *path = args_value(args, names[i], NULL);
        if (path == NULL || stat(path, &info) != 0 || !S_ISREG(info.st_mode))
            continue;
        mode_t others = info.st_uid == geteuid() ? 077 : 007; /* that of another user is read by way of its group */
        if ((info.st_mode & others) != 0)
            log_line(log, CAKE_LOG_WARN, "other users can access the secret file %s; restrict it with chmod 600", path);
    }
}

void security_warn_of_ends(const args_t *args, const log_t *log)
{
    static const char *const names[] = {"tls-cert", "http-cert", "redis-cert"};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        const char *path = args_value(args, names[i], NULL);
        int days = path == NULL ? INT_MAX : certificate_days(path);
        if (days < 0)
            log_line(log, CAKE_LOG_ERROR,
                     "the certificate in %s has expired, so peers and clients reject it; renew it, then send SIGHUP",
                     path);
        else if (days < CERTIFICATE_DAYS)
            log_line(log, CAKE_LOG_WARN, "the certificate in %s expires in %d days; renew it, then send SIGHUP", path,
                     days);
    }
}

bool security_reload(cake_node_t *node, const args_t *args, const log_t *log)
{
    security_t security;
    int err = security_read(&security, args);
    if (err != 0)
        log_line(log, CAKE_LOG_ERROR, "cannot reload the cluster keys and certificates, keeping the old ones: %s",
                 security.message);
    else
        err = reload_tls(node, &security, args, log);
    if (err == 0 && security.key_count > 0) /* keys that can be read are good */
        reload_keys(node, &security, log);
    security_wipe(&security);
    return err == 0;
}

/* ---- datacake keygen --------------------------------------------------------------------------------------------- */

bool security_generate_key(char out[SECURITY_KEY_TEXT_MAX])
{
    uint8_t key[CAKE_CLUSTER_KEY_LEN];
    if (getrandom(key, sizeof(key), 0) != (ssize_t)sizeof(key))
        return false;
    for (size_t i = 0; i < sizeof(key); i++)
        snprintf(out + 2 * i, sizeof "ff\n", "%02x\n", key[i]);
    explicit_bzero(key, sizeof(key));
    return true;
}

static int run_keygen(const args_t *args)
{
    char text[SECURITY_KEY_TEXT_MAX];
    if (!security_generate_key(text))
        return fail(args, EXIT_OTHER, "cannot get random bytes from the system: %s", strerror(errno));
    printf("%s", text);
    explicit_bzero(text, sizeof(text));
    return EXIT_DONE;
}

const command_t keygen_command = {
    .name = "keygen",
    .operands = "",
    .summary = "generate a cluster key",
    .details = "Prints a new random key for datacake serve --cluster-key on standard output. All nodes of a cluster\n"
               "need the same key. Keep the key secret, for example in a file that only you can read:\n\n"
               "  (umask 077; datacake keygen >cluster.key)",
    .flags = no_flags,
    .run = run_keygen,
};
