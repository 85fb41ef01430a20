/* directives.c lists the directives of Redis 5 to 8 and of Valkey, except those that the table of settings names. */
#include "redis_server/directives.h"

#include "datadir/settings/for_server.h"
#include "resp/server/for_server.h"

#include <assert.h>
#include <fnmatch.h>
#include <stddef.h>
#include <strings.h>

#define REPLICA_ADVICE "remove it, and add a node with --join HOST, or copy a Redis server with datacake migrate"

static const directive_t directives[] = {
    {"aclfile", DIRECTIVE_TEXT, .setting = SETTING_ACLFILE},
    {"appenddirname", DIRECTIVE_TEXT, .setting = SETTING_APPENDDIRNAME},
    {"appendfilename", DIRECTIVE_TEXT, .setting = SETTING_APPENDFILENAME},
    {"appendonly", DIRECTIVE_TEXT, .setting = SETTING_APPENDONLY},
    {"bind", DIRECTIVE_LIST, .setting = SETTING_BIND},
    {"cluster-announce-hostname", DIRECTIVE_TEXT, .setting = SETTING_ANNOUNCE_HOSTNAME},
    {"cluster-announce-ip", DIRECTIVE_TEXT, .setting = SETTING_ANNOUNCE_IP},
    {"cluster-announce-port", DIRECTIVE_NUMBER, .setting = SETTING_ANNOUNCE_PORT, .most = UINT16_MAX},
    {"cluster-announce-tls-port", DIRECTIVE_NUMBER, .setting = SETTING_ANNOUNCE_TLS_PORT, .most = UINT16_MAX},
    {"cluster-enabled", DIRECTIVE_CHOICE, .setting = SETTING_CLUSTER_ENABLED, .words = "yes no"},
    {"cluster-preferred-endpoint-type", DIRECTIVE_CHOICE, .setting = SETTING_ENDPOINT_TYPE,
     .words = "ip hostname unknown-endpoint"},
    {"dbfilename", DIRECTIVE_TEXT, .setting = SETTING_DBFILENAME},
    {"dir", DIRECTIVE_TEXT, .setting = SETTING_DIR},
    {"io-threads", DIRECTIVE_NUMBER, .setting = SETTING_IO_THREADS, .least = 1, .most = 256},
    {"join", DIRECTIVE_SUM, .setting = SETTING_JOIN},
    {"logfile", DIRECTIVE_TEXT, .setting = SETTING_LOGFILE},
    {"loglevel", DIRECTIVE_CHOICE, .setting = SETTING_LOGLEVEL, .words = "debug verbose notice warning nothing"},
    {"port", DIRECTIVE_NUMBER, .setting = SETTING_PORT, .most = UINT16_MAX},
    {"protected-mode", DIRECTIVE_CHOICE, .setting = SETTING_PROTECTED_MODE, .words = "yes no"},
    {"replica-announce-ip", DIRECTIVE_TEXT, .setting = SETTING_SENTINEL_HOST},
    {"replica-announce-port", DIRECTIVE_NUMBER, .setting = SETTING_SENTINEL_PORT, .most = UINT16_MAX},
    {"requirepass", DIRECTIVE_TEXT, .setting = SETTING_REQUIREPASS},
    {"requirepass-file", DIRECTIVE_TEXT, .setting = SETTING_REQUIREPASS_FILE},
    {"slave-announce-ip", DIRECTIVE_TEXT, .setting = SETTING_SENTINEL_HOST},
    {"slave-announce-port", DIRECTIVE_NUMBER, .setting = SETTING_SENTINEL_PORT, .most = UINT16_MAX},
    {"supervised", DIRECTIVE_TEXT, .setting = SETTING_SUPERVISED},
    {"tls-auth-clients", DIRECTIVE_CHOICE, .setting = SETTING_TLS_AUTH_CLIENTS, .words = "yes no optional"},
    {"tls-cert-file", DIRECTIVE_TEXT, .setting = SETTING_TLS_CERT},
    {"tls-key-file", DIRECTIVE_TEXT, .setting = SETTING_TLS_KEY},
    {"tls-port", DIRECTIVE_NUMBER, .setting = SETTING_TLS_PORT, .most = UINT16_MAX},
    {"unixsocket", DIRECTIVE_TEXT, .setting = SETTING_UNIXSOCKET},
    {"unixsocketperm", DIRECTIVE_TEXT, .setting = SETTING_UNIXSOCKETPERM},
    {"include", .kind = DIRECTIVE_INCLUDE},
    {"rename-command", DIRECTIVE_RENAME, .setting = SETTING_DENIALS},
    {"user", .kind = DIRECTIVE_USER},

    {"replicaof", DIRECTIVE_REFUSED, .words = "no one", .advice = REPLICA_ADVICE},
    {"slaveof", DIRECTIVE_REFUSED, .words = "no one", .advice = REPLICA_ADVICE},
    {"primaryof", DIRECTIVE_REFUSED, .words = "no one", .advice = REPLICA_ADVICE},
    {"sentinel", DIRECTIVE_REFUSED,
     .advice = "run no Sentinel, because nodes that are started with --join HOST fail over by themselves"},
    {"loadmodule", DIRECTIVE_REFUSED,
     .advice = "remove it if your clients use no commands of the module, because Datacake has no modules"},
    {"tls-key-file-pass", DIRECTIVE_REFUSED, .words = "",
     .advice = "remove it, and decrypt the key with: openssl pkey -in KEY -out NEW_KEY"},

    {"daemonize", DIRECTIVE_UNSUPPORTED, .words = "no"},
    {"databases", DIRECTIVE_UNSUPPORTED, .words = "16"},
    {"pidfile", DIRECTIVE_UNSUPPORTED, .words = ""},
    {"syslog-enabled", DIRECTIVE_UNSUPPORTED, .words = "no"},
    {"tls-cluster", DIRECTIVE_UNSUPPORTED, .words = "no"},
    {"tls-replication", DIRECTIVE_UNSUPPORTED, .words = "no"},
    {"min-replicas-to-write", DIRECTIVE_UNSUPPORTED, .words = "0"},
    {"min-slaves-to-write", DIRECTIVE_UNSUPPORTED, .words = "0"},
};

static const char *const patterns_without_effect[] = {"*[-_]cpulist",
                                                      "*-max-listpack-*",
                                                      "*-max-ziplist-*",
                                                      "acllog-max-len",
                                                      "active-*",
                                                      "activedefrag",
                                                      "activerehashing",
                                                      "always-show-logo",
                                                      "aof-*",
                                                      "appendfsync",
                                                      "auto-aof-*",
                                                      "availability-zone",
                                                      "bind-source-addr",
                                                      "client-query-buffer-limit",
                                                      "cluster-*",
                                                      "commandlog-*",
                                                      "crash-*",
                                                      "disable-thp",
                                                      "dual-channel-*",
                                                      "dynamic-hz",
                                                      "enable-*",
                                                      "events-per-io-thread",
                                                      "extended-redis-compatibility",
                                                      "hash-seed",
                                                      "hide-user-data-from-log",
                                                      "hll-*",
                                                      "hz",
                                                      "ignore-warnings",
                                                      "import-mode",
                                                      "io-threads-*",
                                                      "jemalloc-*",
                                                      "latency-*",
                                                      "lazyfree-*",
                                                      "lfu-*",
                                                      "list-compress-depth",
                                                      "locale-collate",
                                                      "log-format",
                                                      "log-timestamp-format",
                                                      "lua-*",
                                                      "masterauth",
                                                      "masteruser",
                                                      "max-new-*",
                                                      "maxmemory-eviction-tenacity",
                                                      "maxmemory-samples",
                                                      "min-replicas-max-lag",
                                                      "min-slaves-max-lag",
                                                      "mptcp",
                                                      "no-appendfsync-on-rewrite",
                                                      "oom-score-*",
                                                      "prefetch-*",
                                                      "primaryauth",
                                                      "primaryuser",
                                                      "proc-title-template",
                                                      "propagation-error-behavior",
                                                      "rdb-*",
                                                      "rdbchecksum",
                                                      "rdbcompression",
                                                      "rdma-*",
                                                      "repl-*",
                                                      "replica-*",
                                                      "sanitize-dump-payload",
                                                      "save",
                                                      "set-max-intset-entries",
                                                      "set-proc-title",
                                                      "shutdown-*",
                                                      "slave-*",
                                                      "socket-mark-id",
                                                      "stop-writes-on-bgsave-error",
                                                      "stream-*",
                                                      "syslog-*",
                                                      "tcp-backlog",
                                                      "tcp-keepalive",
                                                      "tls-auto-reload-interval",
                                                      "tls-ca-cert-*",
                                                      "tls-cipher*",
                                                      "tls-client-*",
                                                      "tls-dh-params-file",
                                                      "tls-prefer-server-ciphers",
                                                      "tls-protocols",
                                                      "tls-session-*"};

/* Redis accepts larger numbers than the flags, so the translation lowers a value to the maximum of its flag. */
static bool find_of_flag(const char *name, directive_t *out)
{
    static const directive_t forms[] = {[CAKE__DIRECTIVE_WORD] = {.kind = DIRECTIVE_TEXT},
                                        [CAKE__DIRECTIVE_NUMBER] = {.kind = DIRECTIVE_NUMBER, .most = UINT32_MAX},
                                        [CAKE__DIRECTIVE_BYTES] = {.kind = DIRECTIVE_SIZE, .most = 1u << 22},
                                        [CAKE__DIRECTIVE_WORDS] = {.kind = DIRECTIVE_SUM}};
    unsigned setting = SETTING_OF_FLAG;
    for (const cake__flag_t *flag = cake__flags; flag->name != NULL; flag++) {
        if (flag->redis_form == CAKE__DIRECTIVE_OF_PORT)
            continue;
        assert(setting < SETTING_COUNT);
        *out = forms[flag->redis_form];
        out->name = flag->redis_names[0];
        out->setting = (setting_t)setting++;
        out->least = flag->least;
        if (strcasecmp(name, out->name) == 0)
            return true;
    }
    return false;
}

bool directive_find(const char *name, directive_t *out)
{
    for (size_t i = 0; i < sizeof directives / sizeof *directives; i++) {
        *out = directives[i];
        if (strcasecmp(name, out->name) == 0)
            return true;
    }
    if (find_of_flag(name, out))
        return true;
    bool is_known = cake__redis_find_setting(name) != NULL;
    *out = (directive_t){"", .kind = is_known ? DIRECTIVE_OF_PORT : DIRECTIVE_NO_EFFECT};
    for (size_t i = 0; !is_known && i < sizeof patterns_without_effect / sizeof *patterns_without_effect; i++)
        is_known = fnmatch(patterns_without_effect[i], name, FNM_CASEFOLD) == 0;
    return is_known;
}
