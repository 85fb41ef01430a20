/* table.c is the table of settings that for_server.h declares. */
#include "datadir/settings/for_server.h"

#include <string.h>

#include <datacake/group.h>
#include <datacake/redis.h>

#define MAX_MEMORY_MAX_MIB (1u << 22) /* A larger --redis-maxmemory is probably a number of bytes, as in Redis. */

const cake__flag_t cake__flags[] = {
    {"node-id", "N", "The ID of this node. Each node of the cluster needs a different ID. Required.", .least = 1,
     .most = UINT16_MAX},
    {"data-dir", "DIR",
     "The directory for this node's data. It is created if it does not exist. Required unless --storage is memory."},
    {"listen", "IP:PORT",
     "The address on which this node listens for other nodes, on both TCP and UDP. Port 0 selects a free port.",
     .fallback = "127.0.0.1:7001"},
    {"public", "IP:PORT",
     "The address at which other nodes reach this node. Set it if --listen is 0.0.0.0 or behind a port mapping (NAT). "
     "Default: the --listen address."},
    {"http", "HOST:PORT", "The address of the HTTP API and the web UI. Port 0 selects a free port.",
     .fallback = "127.0.0.1:8001"},
    {"redis", "IP:PORT",
     "The address of the Redis port. Without --users, it must be a loopback address. Port 0 selects a free port. "
     "Default: no Redis port."},
    {"redis-cluster", "IP:PORT",
     "The address of the port for Redis Cluster clients, with or without --redis. The port serves database 0, which "
     "must be consistent. The rules for users and TLS are those of --redis. Default: no Cluster port."},
    {"redis-cluster-announce", "HOST:PORT",
     "The address at which Cluster clients reach this node, for example behind NAT. Default: --redis-cluster, with the "
     "IP address of --public in place of a wildcard."},
    {"redis-socket", "PATH",
     "Serves Redis clients on this Unix socket, with or without --redis. Default: no Unix socket."},
    {"redis-socket-mode", "OCTAL", "The permissions of --redis-socket, such as 660. Default: the umask decides."},
    {"redis-db", "N=MODE",
     "Sets the mode of Redis database N, from 0 to 15. The full syntax is "
     "N=MODE[,sharded][,keyspace=NAME][,level=LEVEL]. Mode consistent behaves like one Redis server and is replicated "
     "with Raft. With the option sharded on all nodes, its keys are spread over the nodes. Mode data rejects commands "
     "such as SET NX and pops, mode cache runs them on the local node, and mode strong makes each key a linearizable "
     "register. '*=consistent' or '*=consistent,sharded' sets all databases that no other flag sets. The keyspace is "
     "redis-N and the consistency level is none unless you set them. Repeatable. Default: 0=data.",
     .kind = CAKE__FLAG_DATABASE},
    {"redis-replicas", "N",
     "The number of nodes that store the consistent databases. It applies when the cluster first creates them. To "
     "change it later, run datacake replicas.",
     .fallback = "3", .least = 1, .most = CAKE_GROUP_REPLICAS_MAX},
    {"redis-maxmemory", "SIZE",
     "The maximum memory of all consistent databases together, in MiB or with a unit such as 4gb. Default: no limit.",
     .least = 0, .most = MAX_MEMORY_MAX_MIB, .kind = CAKE__FLAG_DATASET, .redis_names = {"maxmemory"},
     .redis_form = CAKE__DIRECTIVE_BYTES},
    {"redis-maxmemory-policy", "POLICY",
     "noeviction, allkeys-lru, volatile-lru, allkeys-lfu, volatile-lfu, allkeys-random, volatile-random or "
     "volatile-ttl. Selects the keys that are evicted from consistent databases at --redis-maxmemory. With noeviction, "
     "writes fail.",
     .fallback = "noeviction", .kind = CAKE__FLAG_DATASET, .redis_names = {"maxmemory-policy"},
     .redis_form = CAKE__DIRECTIVE_WORD},
    {"redis-strong", "PREFIX",
     "Makes the Redis keys that start with PREFIX strong (linearizable) in every database. Repeatable.",
     .kind = CAKE__FLAG_PREFIXES},
    {"redis-events", "LETTERS",
     "Enables keyspace notifications on the Redis port. The letters are those of notify-keyspace-events in Redis, for "
     "example Egx. Default: no notifications.",
     .kind = CAKE__FLAG_DATASET, .redis_names = {"notify-keyspace-events"}, .redis_form = CAKE__DIRECTIVE_WORD},
    {"redis-cert", "FILE", "Enables TLS on the Redis port with this certificate, in PEM format. Requires --redis-key."},
    {"redis-key", "FILE", "The private key for --redis-cert, in PEM format."},
    {"redis-max-clients", "N", "The maximum number of concurrent Redis connections.", .fallback = "10000", .least = 1,
     .most = 1000000, .redis_names = {"maxclients"}, .redis_form = CAKE__DIRECTIVE_NUMBER},
    {"redis-io-threads", "N",
     "The number of threads for the sockets and the TLS of Redis clients. With 0, the event loop does this work. "
     "Default: two fewer than the usable cores, at most 8, and 0 below four cores.",
     .least = 0, .most = CAKE_REDIS_IO_THREADS_MAX},
    {"redis-client-memory-mib", "N",
     "Limits the buffers of all Redis clients together. Above the limit, the clients with the largest buffers are "
     "disconnected. Default: 1024, or the node's memory limit if that is lower, but at least 32.",
     .least = 1, .most = 1u << 20, .redis_names = {"maxmemory-clients"}},
    {"redis-output-buffer-limit", "LIMITS",
     "Disconnects a Redis client that has too much unread output. The value is that of client-output-buffer-limit in "
     "Redis: a class, a hard limit, a soft limit and seconds, for one or more classes. Default: \"normal 0 0 0 pubsub "
     "32mb 8mb 60\".",
     .redis_names = {"client-output-buffer-limit"}, .redis_form = CAKE__DIRECTIVE_WORDS},
    {"redis-script-timeout-ms", "N", "Aborts a Lua script after this time. An aborted script writes nothing.",
     .fallback = "5000", .least = 1, .most = CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS, .kind = CAKE__FLAG_PORT,
     .redis_names = {"lua-time-limit", "busy-reply-threshold"}},
    {"users", "FILE",
     "Requires HTTP and Redis clients to log in as one of the users in this file. To create the file, see datacake "
     "help user."},
    {"seed", "HOST:PORT",
     "The address of a node to contact in order to join the cluster. Give all nodes the same two or three seeds. "
     "Repeatable."},
    {"bootstrap-expect", "N",
     "The number of empty nodes that must be up before they create a new cluster. With 0, the node only joins an "
     "existing cluster. Default: the node waits only for its seeds.",
     .least = 0, .most = UINT16_MAX},
    {"data-center", "NAME", "The name of the data center in which this node runs.", .fallback = "default"},
    {"machine", "NAME",
     "The name of the machine on which this node runs. The replicas of a shard avoid sharing a machine. Default: the "
     "host name."},
    {"capacity-mib", "N",
     "The capacity of this node, in MiB or with a unit such as 500gb. The node's share of each sharded keyspace is "
     "proportional to it. It is not a limit. Default: the size of the disk, or the memory limit.",
     .least = 1, .most = UINT64_C(1) << 40},
    {"cluster-id", "NAME", "The name of the cluster. Nodes with a different cluster ID are ignored.",
     .fallback = "datacake"},
    {"storage", "KIND", "sqlite, lmdb or memory. Selects the storage backend.", .fallback = "sqlite"},
    {"lanes", "N",
     "The number of worker lanes that write to the storage backend in parallel. It cannot be changed after the first "
     "start.",
     .fallback = "1", .least = 1, .most = CAKE_STORAGE_LANES_MAX},
    {"no-checksums", NULL,
     "Neither writes nor verifies the checksums of documents and registers, and removes those of intact LMDB files."},
    {"no-shrink", NULL, "Keeps the freed space in the files of SQLite or LMDB, instead of returning it to the disk."},
    {"timeout-ms", "N", "How long a request waits to reach its consistency level, in milliseconds.", .fallback = "2000",
     .least = 1, .most = 3600000},
    {"acceptors", "MODE",
     "auto or manual. Selects how the voters, the nodes that store registers, are chosen and replaced. With manual, "
     "you do that with datacake acceptors --set.",
     .fallback = "auto", .kind = CAKE__FLAG_OPTION},
    {"acceptors-patience-s", "N",
     "Selects the timers of version 0.3.0 for the registers: a voter that has lost its data is replaced after this "
     "many seconds, and a voter that is only down after 30 times as long. Default: not set.",
     .least = 1, .most = 86400},
    {"replace-after", "SECONDS", "How long a node may be unreachable before its votes move to another node.",
     .fallback = "300", .least = 1, .most = 31536000, .kind = CAKE__FLAG_OPTION},
    {"max-memory-mib", "N",
     "The maximum total size of keys and values, in MiB. Requires --storage memory. Default: no limit.", .least = 1,
     .most = 1u << 30},
    {"max-process-memory-mib", "N",
     "The maximum memory of the whole process, in MiB, including indexes and tombstones. Requires --storage memory, "
     "and replaces --max-memory-mib. Default: no limit.",
     .least = 64, .most = 1u << 30},
    {"max-tombstones", "N",
     "While a keyspace has more tombstones than this, a replica that is down is removed from the cluster after one "
     "minute instead of 24 hours, so that they can be purged.",
     .fallback = "4000000", .least = 1, .most = UINT64_C(1) << 40, .kind = CAKE__FLAG_OPTION},
    {"keyspace-move-mib", "N",
     "The maximum amount per second, in MiB, that a node copies of the shards of keyspaces that move to it. The value "
     "0 "
     "sets no limit.",
     .fallback = "0", .least = 0, .most = 1u << 20, .kind = CAKE__FLAG_OPTION},
    {"max-value-mib", "N",
     "The maximum size of a value, in MiB. Only the strings of consistent databases can exceed 46.", .fallback = "16",
     .least = 1, .most = CAKE_REDIS_STRING_MAX >> 20, .kind = CAKE__FLAG_OPTION, .redis_names = {"proto-max-bulk-len"},
     .redis_form = CAKE__DIRECTIVE_BYTES},
    {"max-body-mib", "N",
     "The maximum total size of the HTTP bodies that are held in memory at the same time, in MiB. It must allow one "
     "document of --max-value-mib.",
     .fallback = "256", .least = 4, .most = 1u << 20},
    {"max-connections", "N", "The maximum number of concurrent HTTP connections.", .fallback = "1024", .least = 1,
     .most = 1u << 20},
    {"drain-s", "N", "How long to wait for open HTTP connections to finish after SIGTERM, in seconds.",
     .fallback = "10", .least = 0, .most = 3600},
    {"idle-s", "N", "Closes HTTP connections that have been idle or stalled for this many seconds.", .fallback = "30",
     .least = 1, .most = 3600},
    {"http-cert", "FILE",
     "Enables HTTPS with this certificate, in PEM format, followed by any intermediate certificates. Requires "
     "--http-key."},
    {"http-key", "FILE", "The private key for --http-cert, in PEM format."},
    {"http-token", "FILE",
     "Requires HTTP clients to send a bearer token from this file, which has one token per line. A token has full "
     "admin rights."},
    {"http-name", "NAME",
     "Allows a host name under which local browsers or a local proxy reach the HTTP API. Other names that contain a "
     "dot are rejected to prevent DNS rebinding. Repeatable."},
    {"cluster-key", "FILE",
     "Encrypts and authenticates all traffic between nodes with the cluster key in this file. Create a key with "
     "datacake keygen. Default: the key in $" CAKE__KEY_VARIABLE ", if that variable is set."},
    {"tls-cert", "FILE",
     "Enables mTLS for RPC between nodes with this certificate, in PEM format. Requires --tls-key and --tls-ca. To "
     "protect gossip as well, also set --cluster-key."},
    {"tls-key", "FILE", "The private key for --tls-cert, in PEM format."},
    {"tls-ca", "FILE", "The certificate of the CA that signed the certificates of all nodes, in PEM format."},
    {"backup-to", "LOCATION",
     "Makes backups on a schedule, in this directory or in s3://BUCKET/PREFIX. One of the nodes with this location "
     "makes each backup. S3 requires AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment, and also uses "
     "AWS_REGION and AWS_ENDPOINT_URL. Default: no scheduled backups.",
     .kind = CAKE__FLAG_BACKUP},
    {"backup-every", "DURATION", "The interval of scheduled backups, such as 30m, 6h or 7d.", .fallback = "24h",
     .kind = CAKE__FLAG_BACKUP},
    {"backup-keep", "N", "The number of complete scheduled backups that are kept.", .fallback = "7", .least = 1,
     .most = 100000, .kind = CAKE__FLAG_BACKUP},
    {"demo-faults", NULL,
     "Simulates network partitions for datacake demo. On SIGHUP, the node blocks the addresses that are listed in "
     "DATA_DIR/blocked, and shifts its clock by the number of milliseconds in DATA_DIR/clock-offset-ms."},
    {"config", "FILE",
     "Reads more flags from this file, one name = value per line. Flags on the command line take precedence."},
    {"check", NULL,
     "Validates the flags, the files that they name and the data directory, and exits without starting the node. The "
     "check changes nothing, and also works while the node is running."},
    {"log-level", "LEVEL", "debug, info, warn or error. Sets the lowest severity that is logged.", .fallback = "info"},
    {"log-format", "FORMAT", "text or json. Selects the format of log lines.", .fallback = "text"},
    {NULL, NULL, NULL},
};

const cake__flag_t *cake__flag_find(const char *name)
{
    for (const cake__flag_t *flag = cake__flags; flag->name != NULL; flag++)
        if (strcmp(flag->name, name) == 0)
            return flag;
    return NULL;
}

const cake__flag_t *cake__flag_of_directive(const char *name)
{
    for (const cake__flag_t *flag = cake__flags; flag->name != NULL; flag++) {
        for (size_t i = 0; i < sizeof flag->redis_names / sizeof flag->redis_names[0]; i++)
            if (flag->redis_names[i] != NULL && strcmp(flag->redis_names[i], name) == 0)
                return flag;
    }
    return NULL;
}
