/* directives.h says what `datacake redis` does with each directive of Redis and Valkey. */
#ifndef DATACAKE_APP_REDIS_DIRECTIVES_H
#define DATACAKE_APP_REDIS_DIRECTIVES_H

#include <stdbool.h>
#include <stdint.h>

typedef enum setting {
    SETTING_ACLFILE,
    SETTING_ANNOUNCE_HOSTNAME,
    SETTING_ANNOUNCE_IP,
    SETTING_ANNOUNCE_PORT,
    SETTING_ANNOUNCE_TLS_PORT,
    SETTING_APPENDDIRNAME,
    SETTING_APPENDFILENAME,
    SETTING_APPENDONLY,
    SETTING_BIND,
    SETTING_CLUSTER_ENABLED,
    SETTING_DBFILENAME,
    SETTING_DENIALS, /* Each rename-command adds an ACL rule such as -flushall. */
    SETTING_DIR,
    SETTING_ENDPOINT_TYPE,
    SETTING_IO_THREADS,
    SETTING_JOIN,
    SETTING_LOGFILE,
    SETTING_LOGLEVEL,
    SETTING_PORT,
    SETTING_PROTECTED_MODE,
    SETTING_REQUIREPASS,
    SETTING_REQUIREPASS_FILE,
    SETTING_SENTINEL_HOST,
    SETTING_SENTINEL_PORT,
    SETTING_SUPERVISED, /* The server notifies systemd whenever systemd asks for that, whatever this value is. */
    SETTING_TLS_AUTH_CLIENTS,
    SETTING_TLS_CERT,
    SETTING_TLS_KEY,
    SETTING_TLS_PORT,
    SETTING_UNIXSOCKET,
    SETTING_UNIXSOCKETPERM,
    SETTING_OF_FLAG, /* The directives of the table of settings get the numbers from here on, in its order. */
    SETTING_COUNT = SETTING_OF_FLAG + 8
} setting_t;

typedef enum directive_kind {
    DIRECTIVE_TEXT,   /* The value is one word. */
    DIRECTIVE_NUMBER, /* The value is a number from `least` to `most`. */
    DIRECTIVE_SIZE,   /* The value is a number of bytes with an optional unit, of at most `most` MiB. */
    DIRECTIVE_CHOICE, /* The value is one of the words in `words`. */
    DIRECTIVE_LIST,   /* The value has several words. */
    DIRECTIVE_SUM,    /* The value has several words, and a repetition of the directive adds to them. */
    DIRECTIVE_INCLUDE,
    DIRECTIVE_USER,
    DIRECTIVE_RENAME,
    DIRECTIVE_OF_PORT,     /* The Redis port reads the value itself, as for CONFIG SET. */
    DIRECTIVE_NO_EFFECT,   /* The directive tunes a mechanism that Datacake does not have. */
    DIRECTIVE_UNSUPPORTED, /* The directive is ignored with a warning, unless its value is `words`. */
    DIRECTIVE_REFUSED      /* The directive prevents the start, unless its value is `words`. */
} directive_kind_t;

typedef struct directive {
    const char *name;
    directive_kind_t kind;
    setting_t setting;
    uint64_t least, most;
    const char *words;
    const char *advice; /* The error of a refused directive continues with this text. */
} directive_t;

/* Finds the directive with this name in any case. Returns false if Redis has no such directive. */
bool directive_find(const char *name, directive_t *out);

static inline bool directive_has_one_value(const directive_t *directive)
{
    return directive->kind <= DIRECTIVE_CHOICE || directive->kind == DIRECTIVE_INCLUDE;
}

#endif
