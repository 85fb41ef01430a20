/* conf.h reads the settings of a Redis server, from a redis.conf and from arguments in the style of redis-server.
 *
 * Every directive is honored, ignored or refused (directives.h). An unknown directive is an error, as in Redis, because
 * a mistyped requirepass must not start a server without a password. Errors never show a password. */
#ifndef DATACAKE_APP_REDIS_CONF_H
#define DATACAKE_APP_REDIS_CONF_H

#include "common/text.h"
#include "redis_server/directives.h"
#include "resp/server/for_server.h"

#define CONF_MESSAGE_MAX 1024u
#define CONF_WORDS_MAX   1024u /* A directive may have this many values. */

/* A zeroed struct is an empty configuration. */
typedef struct redis_conf {
    /* Each honored setting has its last value, or NULL. Spaces separate the words of a list. Sizes are in MiB, and
     * choices such as yes and no are in lowercase. */
    char *values[SETTING_COUNT];
    /* The Redis port reads these values itself. Each setting appears once, in the order of the last appearances. */
    struct {
        const cake__redis_setting_t *setting;
        char *text;
    } port_values[CAKE__REDIS_SETTINGS_MAX];
    size_t port_value_count;
    /* These are the `user` lines in the format of an ACL file, with digests in place of the passwords. */
    text_t user_lines;
    /* These lists name the ignored directives once each, with ", " after every name. */
    text_t without_effect, unsupported;
    text_t repeated;   /* This list names the directives that were given more than once with different values. */
    bool has_replaced; /* The current directive has replaced a different value. */
    unsigned file_count;
    /* After an error, the message says where the error is and what to do. */
    char message[CONF_MESSAGE_MAX];
} redis_conf_t;

/* These functions return 0, CAKE_EPARSE or CAKE_ENOMEM. Later directives override earlier directives. */

/* Reads a file and the files that it includes. The path "-" is standard input. */
int redis_conf_read_file(redis_conf_t *conf, const char *path);
/* Reads the text of a file, and modifies the text. The path appears in errors. */
int redis_conf_read_text(redis_conf_t *conf, const char *path, char *text);
/* Applies `--name words...` from the command line. */
int redis_conf_set(redis_conf_t *conf, const char *name, char *const *words, size_t count);

/* Returns the value of a setting, or `otherwise` if the setting is missing or empty. */
const char *redis_conf_get(const redis_conf_t *conf, setting_t setting, const char *otherwise);
/* Appends a path to out. As in Redis, a relative path starts at the setting `dir`. */
void redis_conf_path(const redis_conf_t *conf, const char *path, text_t *out);

void redis_conf_free(redis_conf_t *conf);

#endif
