/* datacake/redis.h: the Redis port, which serves a node's store to Redis clients.
 *
 * Clients can use strings, numbers, hashes, sets, sorted sets and lists, and every node accepts writes. See
 * docs/reference/redis.md for the database modes and the differences from Redis.
 *
 *   const cake_redis_db_t dbs[] = {{.number = 0, .keyspace = "web"}, {.number = 1, .keyspace = "page", .is_cache = 1}};
 *   cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
 *   cake_redis_t *redis;
 *   options.dbs = dbs;
 *   options.db_count = 2;
 *   int err = cake_redis_open(store, &options, &redis);
 *
 * The Redis port closes when its node stops. If you close the store, the registers or the groups without stopping the
 * node, close the Redis port first. */
#ifndef DATACAKE_REDIS_H
#define DATACAKE_REDIS_H

#include <datacake/group.h>
#include <datacake/registers.h>
#include <datacake/store.h>
#include <datacake/users.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This handle represents a node's Redis port. cake_redis_open creates the handle, and cake_redis_close or
 * cake_node_stop frees it. */
typedef struct cake_redis cake_redis_t;

/* This struct defines one Redis database. Its database mode determines how the node handles commands that must succeed
 * for only one client, such as SET NX and SPOP. In the default mode, data, the node rejects these commands, because two
 * nodes could both report success. is_cache and is_strong select two other modes. The option consistent_dbs selects
 * the mode consistent. */
typedef struct cake_redis_db {
    /* Clients select the database by this number, which must be less than CAKE_REDIS_DBS_MAX. */
    unsigned number;
    /* This keyspace holds the database's keys. Every database must have a different keyspace. */
    const char *keyspace;
    /* If this member is true, the database mode is cache. The node decides commands such as SET NX from its local copy
     * alone, and may evict keys when an in-memory storage backend is full. */
    bool is_cache;
    /* The node replies to a write once the write has reached this consistency level. Default: CAKE_NONE. */
    cake_consistency_t level;
    /* If this member is true, the database mode is strong. Each key is a linearizable register in the keyspace, and a
     * majority of the acceptors decides every command. is_cache must then be false and level must be CAKE_NONE. */
    bool is_strong;
} cake_redis_db_t;

/* This is the maximum number of Redis databases. Database numbers start at 0. */
#define CAKE_REDIS_STRING_MAX (512u << 20)
#define CAKE_REDIS_DBS_MAX    16u

/* This is the maximum of script_timeout_ms, which is ten minutes. */
#define CAKE_REDIS_SCRIPT_TIMEOUT_MAX_MS 600000u

/* This is the maximum of io_threads. */
#define CAKE_REDIS_IO_THREADS_MAX 64u

/* This struct describes the process and its resource usage, for the INFO command. The node passes a zeroed struct. */
typedef struct cake_redis_usage {
    /* This is the resident memory of the process in bytes, or 0 if it is unknown. */
    uint64_t resident_bytes;
    /* These are the user and system CPU times of the process, in microseconds. */
    uint64_t user_us, system_us;
    /* This is the ID of the process, or 0 if it is unknown. */
    uint64_t process_id;
    /* This is the physical memory of the machine in bytes, or 0 if it is unknown. */
    uint64_t system_memory_bytes;
    /* This string describes the operating system, like "Linux 6.1.0 x86_64". It is empty if the system is unknown. */
    char os[200];
    /* The process has allocated this many bytes, which occupy pages of this total size. Both are 0 if unknown. */
    uint64_t allocated_bytes, active_bytes;
} cake_redis_usage_t;

/* These are the options of cake_redis_open. Initialize the struct with CAKE_REDIS_OPTIONS_INIT. A member that is zero
 * selects its default. */
typedef struct cake_redis_options {
    /* CAKE_REDIS_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* The Redis port listens on this numeric address. Port 0 selects a free port. Default: "127.0.0.1:6379", or no TCP
     * port if unix_socket or cluster_addr is set. */
    const char *listen_addr;
    /* This array defines the databases. It is required and must include database 0. */
    const cake_redis_db_t *dbs;
    /* This is the number of entries in dbs. */
    size_t db_count;
    /* This is the maximum number of connected clients. Default: 10,000. */
    uint32_t max_clients;
    /* Clients must log in as one of these users. The Redis port retains its own reference to the set. Default: NULL,
     * which gives every client all rights. Without users, listen_addr must be a loopback address unless trusts_network
     * is true. ACL SETUSER can add users and restrict the default user, if the node has registers. */
    cake_users_t *users;
    /* If this member is true, the Redis port may listen on any address even though users is NULL. Default: false. */
    bool trusts_network;
    /* These are the paths of a PEM certificate and its private key. If both are set, clients must connect with TLS 1.3.
     * Default: no TLS. */
    const char *cert_file, *key_file;
    /* This is the initial value of the Redis setting notify-keyspace-events. Default: no keyspace notifications. */
    const char *events;
    /* The node calls this function, on any of its threads, to obtain the resource usage for INFO. Default: NULL, which
     * omits these fields from INFO. */
    void (*usage)(cake_redis_usage_t *out);
    /* These are the node's registers. They are required if there is a strong database or a strong prefix. */
    cake_registers_t *registers;
    /* A key that begins with one of these prefixes is a linearizable register in every database. Default: none. */
    const char *const *strong_prefixes;
    /* This is the number of entries in strong_prefixes. */
    size_t strong_prefix_count;
    /* A Lua script is aborted after this many milliseconds, and then writes nothing. Default: 5,000. */
    uint64_t script_timeout_ms;
    /* This limits the buffers of all clients together, not counting the client with the largest buffers. Above the
     * limit, the largest clients are disconnected. Default: 1 GiB. If the in-memory backend has a lower limit, the
     * default is that limit, but at least 32 MiB. */
    uint64_t client_memory_bytes;
    /* These are the node's groups, whose machines must include cake_redis_machine. They are required if there is a
     * consistent database. */
    cake_groups_t *groups;
    /* If bit N is set, the mode of database N is consistent: the database behaves like one Redis server, and needs a
     * majority of its replicas. Its entry in dbs must have only a number and a keyspace. Default: 0. */
    uint32_t consistent_dbs;
    /* The consistent databases get this many replicas when they are created. Default: 3. */
    uint32_t replicas;
    /* This is the default of the Redis setting maxmemory for all consistent databases together. Default: no limit. */
    uint64_t max_memory_bytes;
    /* This is the default of maxmemory-policy: "noeviction", "allkeys-lru", "allkeys-random", "volatile-lru",
     * "volatile-random", "volatile-ttl", "allkeys-lfu" or "volatile-lfu". Default: "noeviction". */
    const char *max_memory_policy;
    /* This many I/O threads read and write the clients' sockets and do their TLS. Commands still run on the event loop.
     * The maximum is CAKE_REDIS_IO_THREADS_MAX. The simulator ignores this member. Default: 0, for no I/O threads. */
    uint32_t io_threads;
    /* The Redis port also listens on a Unix socket with this path, which has at most CAKE_UNIX_PATH_MAX bytes. These
     * connections never use TLS. A socket that a killed process has left behind is replaced, and closing the port
     * removes the file. The simulator has no Unix sockets. Default: no Unix socket. */
    const char *unix_socket;
    /* These are the permission bits of that socket, such as 0660. Default: 0, which lets the umask decide. */
    uint32_t unix_socket_mode;
    /* This is the initial value of the Redis setting client-output-buffer-limit. Classes that the string omits keep
     * their defaults. Default: "normal 0 0 0 pubsub 32mb 8mb 60". */
    const char *output_buffer_limits;
    /* A string in a consistent database may have this many bytes, up to CAKE_REDIS_STRING_MAX. The value applies once
     * all nodes run version 0.4.0 or later. Default: max_value_bytes of the store, which is also the minimum. */
    uint64_t max_string_bytes;
    /* If bit N is set, this node rejects the commands on database N until cake_redis_release_dbs, because its keys are
     * still stored in another mode. Default: 0. */
    uint32_t held_dbs;
    /* If this member is true, the port has no listener and serves only cake_redis_run_async. A node can have one such
     * port besides its Redis port. No database may be consistent. Default: false. */
    bool is_private;
    /* If bit N is set, database N is sharded once all nodes have that bit. The database must be consistent. When no
     * node has the bit anymore, the keys return to one group. Default: 0. */
    uint32_t sharded_dbs;
    /* Clients of Redis Cluster connect to this numeric address, which serves only database 0. That database must be
     * consistent. The rules for users and TLS are those of listen_addr. Default: no Cluster port. */
    const char *cluster_addr;
    /* All nodes tell their Cluster clients to reach this node at this "HOST:PORT". Port 0 stands for the port of
     * cluster_addr. Default: cluster_addr, with the IP address of cake_node_address in place of a wildcard. */
    const char *cluster_announce;
} cake_redis_options_t;

/* This macro initializes a cake_redis_options_t with the defaults. */
#define CAKE_REDIS_OPTIONS_INIT CAKE_SIZED(cake_redis_options_t)

/* This is the name and the kind of the group that holds the consistent databases. */
#define CAKE_REDIS_GROUP "datacake.redis"

/* Returns the state machine of the consistent databases, for the machines of cake_groups_options_t. */
CAKE_API const cake_machine_t *cake_redis_machine(void);

/* This is the kind of the groups that hold the shards of sharded databases. Their names begin with the kind. */
#define CAKE_REDIS_SHARD_KIND "datacake.shard"

/* Returns the state machine of the shards. A node with sharded databases needs it besides cake_redis_machine. */
CAKE_API const cake_machine_t *cake_redis_shard_machine(void);

/* Returns NULL if the text is a valid value of output_buffer_limits, and otherwise a static string with the reason. */
CAKE_API const char *cake_redis_check_output_limits(const char *text);

/* Opens the Redis port for a store and stores its handle in *redis. options must not be NULL. The function copies the
 * strings and arrays in the options. Any thread may call this function.
 *
 * Returns 0 or one of these errors:
 *
 * - CAKE_EINVAL: An option violates the rules in cake_redis_options_t or cake_redis_db_t, or unix_socket names a
 *   file that is not a socket.
 * - CAKE_EADDRINUSE: Another socket already listens on the address or on the path.
 * - CAKE_EIO: The Unix socket cannot be created. The log has the reason.
 * - CAKE_EDUPLICATE: The node already has a Redis port.
 * - CAKE_ENOTFOUND or CAKE_EPARSE: The certificate file or the key file is missing or invalid.
 * - CAKE_EINTERNAL: An I/O thread could not be started.
 * - CAKE_ENOMEM or CAKE_ECLOSED: The node is out of memory, or the store is closing. */
CAKE_API int cake_redis_open(cake_store_t *store, const cake_redis_options_t *options, cake_redis_t **redis);

/* Stores the address on which the Redis port listens in *out. Without a TCP port, its family is 0. Any thread may call
 * this function. */
CAKE_API void cake_redis_addr(const cake_redis_t *redis, cake_addr_t *out);

/* Works like cake_redis_addr for the Cluster port. */
CAKE_API void cake_redis_cluster_addr(const cake_redis_t *redis, cake_addr_t *out);

/* Returns whether the text is a valid value of cluster_announce. */
CAKE_API bool cake_redis_is_cluster_announce(const char *text);

/* These are the metrics of a Redis port. Initialize the struct with CAKE_REDIS_STATS_INIT. */
typedef struct {
    /* CAKE_REDIS_STATS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the number of open connections. */
    uint64_t clients;
    /* This is the size of the buffered commands and replies. */
    uint64_t client_memory_bytes;
    /* This is the number of connections since the port was opened. */
    uint64_t connections;
    /* This many connections were rejected because of max_clients. */
    uint64_t rejected_connections;
    /* This many clients were disconnected because of the size of their buffers. */
    uint64_t disconnected_clients;
    /* This many logins had a wrong user name or password. */
    uint64_t failed_logins;
    /* This is the number of commands that have run. */
    uint64_t commands;
    /* This is the number of error replies. */
    uint64_t errors;
    /* This node has evicted this many keys. */
    uint64_t evicted_keys;
    /* This many pub/sub messages could not be delivered to another node. */
    uint64_t lost_messages;
    /* This is 1 if there are consistent databases, and the node has known no leader of them for 3 seconds or since its
     * start. Otherwise it is 0. */
    uint64_t is_leaderless;
    /* These are the number of keys and the size of the consistent databases, according to this node's replica. A node
     * without a replica repeats what the leader has last reported to it. With shards, the keys are a total, and the
     * size is used_memory of INFO. */
    uint64_t consistent_keys, consistent_bytes;
    /* This is the current value of maxmemory for the consistent databases, or 0 if there is no limit. */
    uint64_t consistent_max_bytes;
    /* Bit N is set if the node rejects the commands on database N, because other nodes use another mode for it. */
    uint64_t misconfigured_dbs;
    /* This is the limit on the number of connections. */
    uint64_t max_clients;
    /* This many clients are waiting in a blocking command, such as BLPOP or WAIT. */
    uint64_t blocked_clients;
    /* These members count the bytes that the port has received and sent. */
    uint64_t received_bytes, sent_bytes;
    /* These members count the reads that have found data, and the reads that have found none. Reads of a consistent
     * database count on the node that was the leader. */
    uint64_t keyspace_hits, keyspace_misses;
    /* This node has evicted this many keys from the consistent databases while it was their leader. */
    uint64_t consistent_evicted_keys;
    /* This histogram has the time from the arrival of each command until its reply was ready to be sent. The time
     * includes commits and replication. Commands that have blocked, such as BLPOP on an empty list, are left out. */
    cake_histogram_t command_duration;
    /* This node has coordinated this many commands, scripts and transactions across shards, including those that have
     * failed. Pipelined commands that share a commit count as one. */
    uint64_t cross_shard_transactions;
    /* Those transactions have needed this many rounds of calls from their host shard to other shards. */
    uint64_t cross_shard_rounds;
    /* Those transactions have waited and tried again this often, because of a lock, a move or a missing leader. */
    uint64_t cross_shard_retries;
    /* The shards that this node leads keep this many keys free for waiting or running transactions. This member and the
     * next one omit a shard while it runs a long command. */
    uint64_t reserved_keys;
    /* Those shards have received a part of this many large values from RENAME, COPY or MOVE. */
    uint64_t staged_keys;
} cake_redis_stats_t;

/* This macro initializes a cake_redis_stats_t. */
#define CAKE_REDIS_STATS_INIT CAKE_SIZED(cake_redis_stats_t)

/* Stores the current metrics in *out. Any thread may call this function. Returns 0, CAKE_EINVAL or CAKE_ECLOSED. */
CAKE_API int cake_redis_stats(cake_redis_t *redis, cake_redis_stats_t *out);

/* These are the metrics of one command, as INFO commandstats shows them. CONFIG RESETSTAT resets them. */
typedef struct {
    /* This is the name of the command in lowercase. */
    const char *name;
    /* These members count the calls that have run, and those of them that have returned an error. */
    uint64_t calls, failed;
    /* This many further calls were rejected before they ran, for example because of the user's rights. */
    uint64_t rejected;
    /* This node has spent this many nanoseconds on running the calls, without waiting for disks or other nodes. */
    uint64_t run_ns;
} cake_redis_command_stats_t;

/* A function of this type receives the metrics of a command. It runs on the event loop thread and must not block.
 * *stats is valid only until the function returns. */
typedef void (*cake_redis_command_stats_fn)(const cake_redis_command_stats_t *stats, void *arg);

/* Calls fn for each command that a client has sent at least once, and then returns 0, CAKE_EINVAL or CAKE_ECLOSED. Any
 * thread may call this function. */
CAKE_API int cake_redis_command_stats(cake_redis_t *redis, cake_redis_command_stats_fn fn, void *arg);

/* This struct describes one command of a batch. */
typedef struct cake_redis_command {
    /* This array has the name of the command and its arguments, which are arbitrary bytes. */
    const cake_slice_t *words;
    /* This is the number of words, which must be at least 1. */
    size_t count;
} cake_redis_command_t;

/* This struct describes commands for cake_redis_run_async. Initialize the struct with CAKE_REDIS_BATCH_INIT. */
typedef struct cake_redis_batch {
    /* CAKE_REDIS_BATCH_INIT sets this member to the size of the struct. */
    size_t size;
    /* The commands start in the database with this number. */
    unsigned db;
    /* The commands run with the rights of the user with this name. Default: NULL, which grants all rights. */
    const char *user;
    /* This array has the commands. */
    const cake_redis_command_t *commands;
    /* This is the number of commands. */
    size_t count;
    /* This function works as in cake_consistent_request_t, for the commands on consistent databases and strong keys. If
     * a command is dropped, the later commands do not run. Default: NULL. */
    bool (*is_abandoned)(void *arg);
    /* If this member is true, the batch belongs to a change of the database's mode, and ignores this node's hold. Its
     * commands run only while the database has the fence in the next member (see cake_redis_swap_fence). Such a
     * batch must not use MULTI. Default: false. */
    bool is_conversion;
    /* This is the fence that the batch presents. */
    uint64_t fence;
} cake_redis_batch_t;

/* This macro initializes a cake_redis_batch_t. */
#define CAKE_REDIS_BATCH_INIT CAKE_SIZED(cake_redis_batch_t)

/* Returns true if a batch may contain the command. Commands that block, subscribe, log in or change the protocol need a
 * connection of their own. */
CAKE_API bool cake_redis_is_batchable(const cake_redis_command_t *command);

/* A function of this type receives the outcome of a batch. It runs on the event loop thread and must not block. If err
 * is 0, replies has one RESP2 reply for each command, and is valid during the call. Otherwise err is one of these:
 *
 * - CAKE_EUNAUTHENTICATED: The user does not exist, or may not use the database. No command has run.
 * - CAKE_ENOMEM or CAKE_ECLOSED: The node is out of memory or is stopping. No command has run.
 * - CAKE_ETOOBIG: The replies exceed 64 MiB. Some commands may have run.
 * - CAKE_EUNCERTAIN: The batch was interrupted, or did not finish within 60 seconds. Some commands may have run. */
typedef void (*cake_redis_batch_fn)(int err, cake_slice_t replies, void *arg);

/* Runs commands in a database of any mode, like a client that connects, sends a pipeline and disconnects. A batch is
 * not atomic unless it uses MULTI and EXEC. The batch is copied. Any thread may call this function, but not
 * concurrently with cake_redis_close or cake_node_stop.
 *
 * If the function returns 0, fn is called exactly once, and never from inside this call. The errors are:
 *
 * - CAKE_EINVAL: An argument is invalid, or a command is not batchable.
 * - CAKE_ENOTFOUND: The database does not exist.
 * - CAKE_ETOOBIG: The commands exceed 64 MiB.
 * - CAKE_ENOMEM or CAKE_ECLOSED: The node is out of memory or is stopping. */
CAKE_API int cake_redis_run_async(cake_redis_t *redis, const cake_redis_batch_t *batch, cake_redis_batch_fn fn,
                                  void *arg);

/* `datacake convert` builds a change of a database's mode from fences and holds.
 *
 * A *fence* is a number that the consistent databases store for one database. While the number is not 0, the leader
 * runs only the batches that present the same number (see cake_redis_batch_t), and rejects all other commands on the
 * keys of that database. A fence is durable and ordered with all commands.
 *
 * A *hold* makes one node reject the commands on a database. A hold needs no majority, so it can apply from the moment
 * at which the Redis port opens (see held_dbs in cake_redis_options_t). */

/* This is the largest value of a fence. */
#define CAKE_REDIS_FENCE_MAX (UINT64_MAX >> 1)

/* Replaces the fence of a consistent database with `desired` if the fence is `expected`. *current receives the value
 * that the fence has afterward. To read a fence, pass 0 for both values. The call blocks.
 *
 * Returns 0 whether or not the fence was replaced, or one of these errors:
 *
 * - CAKE_EINVAL: The database is not consistent, or a value exceeds CAKE_REDIS_FENCE_MAX.
 * - CAKE_ECONFLICT: The database is sharded, and `desired` is not 0.
 * - CAKE_ENOTENOUGHNODES or CAKE_EUNCERTAIN: No majority has confirmed the request.
 * - CAKE_EUNAVAILABLE: The leader runs version 0.3.0, or could not store the fence.
 * - CAKE_ENOMEM, CAKE_ECLOSED, or CAKE_EDEADLK on the event loop thread. */
CAKE_API int cake_redis_swap_fence(cake_redis_t *redis, unsigned db, uint64_t expected, uint64_t desired,
                                   uint64_t *current);

/* Returns a mask in which bit N is set if this node holds database N. Any thread may call this function. */
CAKE_API uint32_t cake_redis_held_dbs(const cake_redis_t *redis);

/* Ends this node's hold of the databases in the mask. Any thread may call this function. */
CAKE_API void cake_redis_release_dbs(cake_redis_t *redis, uint32_t dbs);

/* The keys of a sharded database belong to this many *buckets*. Bucket N has the 16 hash slots from 16 * N on. */
#define CAKE_REDIS_BUCKETS 1024u

/* This struct describes a shard, which is a Raft group that owns some buckets. The members from keys on come from
 * the shard's latest report, and are 0 if the shard has not reported recently. */
typedef struct cake_redis_shard {
    /* This is the number of the shard. The *home group*, CAKE_REDIS_GROUP, has the number 0. */
    unsigned number;
    /* This is the ID of the leader's node. It is 0 if this node hears from no leader. */
    uint16_t leader;
    /* These are the IDs of the nodes that the plan has chosen for the replicas. The home group has none, because its
     * replicas are on the voters. */
    const uint16_t *members;
    /* This is the number of entries in members. */
    size_t member_count;
    /* This member is true if the shard gives away its buckets, and is then deleted. */
    bool is_leaving;
    /* The shard owns this many buckets of all sharded databases together. */
    uint32_t buckets;
    /* The shard has this many keys of sharded databases. During a move, the keys count at both shards. */
    uint64_t keys;
    /* This is the size of the shard's data. The size of the home group includes the unsharded databases. */
    uint64_t bytes;
    /* The leader has run this many commands of the shard since its node started. */
    uint64_t commands;
    /* This many transactions hold locks in the shard, and the oldest of them has held its locks for this long. */
    uint64_t locks, oldest_lock_ms;
    /* The shard is sending this many buckets of the database move_db to the shard move_target. */
    uint32_t moving_buckets;
    /* These members describe the current move, or the move that the obstacle has ended. */
    unsigned move_db, move_target;
    /* This clause says why the shard cannot move buckets, such as "the target has no majority". It is usually NULL. */
    const char *obstacle;
} cake_redis_shard_t;

/* This struct describes all shards. A cluster without sharded databases has no shards. */
typedef struct cake_redis_layout {
    /* This array has the shards, ordered by their numbers. */
    const cake_redis_shard_t *const *shards;
    /* This is the number of entries in shards. */
    size_t shard_count;
    /* owners[N][B] is the number of the shard that owns bucket B of database N. owners[N] is NULL unless the
     * database is sharded. */
    const uint16_t *owners[CAKE_REDIS_DBS_MAX];
    /* Bit N is set if the buckets of database N are returning to the home group. */
    uint32_t returning_dbs;
    /* About this many buckets have to move until the shards are balanced. */
    uint32_t misplaced_buckets;
    /* This many buckets belong to shards without a leader. */
    uint32_t unserved_buckets;
    /* This member is true if cake_redis_pause_moves_async or `datacake shards --pause` has stopped the moves. */
    bool is_paused;
} cake_redis_layout_t;

/* A function of this type receives the layout. It runs on the event loop thread and must not block. *layout is valid
 * only until the function returns. */
typedef void (*cake_redis_layout_fn)(const cake_redis_layout_t *layout, void *arg);

/* Calls fn once with this node's copy of the layout, which is about a second old while the home group has a leader. Any
 * thread may call this function. Returns 0, CAKE_EINVAL, CAKE_ENOMEM or CAKE_ECLOSED. */
CAKE_API int cake_redis_get_layout(cake_redis_t *redis, cake_redis_layout_fn fn, void *arg);

/* A function of this type runs on the event loop thread, and must not block. err is 0 if the home group has stored the
 * change. After an error, such as CAKE_ENOTENOUGHNODES or CAKE_EUNCERTAIN, the call can be repeated. */
typedef void (*cake_redis_pause_fn)(int err, void *arg);

/* Stops or restarts the moves of buckets in the whole cluster. Moves that have started still finish. Any thread may
 * call this function. If it returns 0, fn is called exactly once. The errors are CAKE_ENOMEM, CAKE_ECLOSED,
 * CAKE_EINVAL if no database is consistent, and CAKE_EVERSION if the version of a node has no shards. */
CAKE_API int cake_redis_pause_moves_async(cake_redis_t *redis, bool is_paused, cake_redis_pause_fn fn, void *arg);

/* A *shard check* observes the commands of this node's clients on a consistent database, and counts those that would
 * need a transaction across shards, or be rejected, if the database were sharded. The commands still run normally. */

/* This is the longest duration of a shard check, one day. */
#define CAKE_REDIS_SHARD_CHECK_MAX_MS 86400000u

/* This struct counts the calls of one command that a sharded database would reject for one reason. */
typedef struct cake_redis_rejection {
    /* This is the name of the command in lowercase. */
    const char *command;
    /* This member is true if the calls were between MULTI and EXEC. */
    bool is_in_multi;
    /* This text begins with the error code, and explains the rejection. */
    const char *reason;
    /* This is the first call, in ASCII. It has the command's name, script and keys, but no values. */
    const char *example;
    /* This is the number of calls. */
    uint64_t count;
} cake_redis_rejection_t;

/* This struct counts the calls of one command that need a transaction across shards for one reason, unless their keys
 * happen to be on one shard. */
typedef struct cake_redis_cost {
    /* This is the name of the command in lowercase. A whole transaction counts as one call of "multi". */
    const char *command;
    /* This text explains why the calls can involve several shards. */
    const char *reason;
    /* This is the first call, in ASCII. It has the command's name, script and keys, but no values. */
    const char *example;
    /* This hash tag, with its braces, would suit the keys of the example. The text is empty if the keys have no common
     * prefix and no tag, or if no tag would help. */
    const char *hash_tag;
    /* This is the number of calls. */
    uint64_t count;
} cake_redis_cost_t;

/* These are the results of a shard check. */
typedef struct cake_redis_shard_check {
    /* This is the number of the database. */
    unsigned db;
    /* This member is false once the duration has passed. */
    bool is_running;
    /* The check has examined this many commands, including those in which clients are blocked now. */
    uint64_t commands;
    /* This array has the rejections. */
    const cake_redis_rejection_t *rejections;
    /* This is the number of entries in rejections. */
    size_t rejection_count;
    /* This many of the examined commands belong to the calls in costs. */
    uint64_t cross_shard_commands;
    /* This array has the calls that can need a transaction across shards. */
    const cake_redis_cost_t *costs;
    /* This is the number of entries in costs. */
    size_t cost_count;
} cake_redis_shard_check_t;

/* A function of this type receives the results of a shard check. It runs on the event loop thread and must not block.
 * *check is valid only until the function returns. */
typedef void (*cake_redis_shard_check_fn)(const cake_redis_shard_check_t *check, void *arg);

/* Starts a shard check, which replaces the node's previous check. Any thread may call this function. Returns 0,
 * CAKE_ENOMEM, CAKE_ECLOSED, or CAKE_EINVAL if the database is not consistent or the duration is too long. */
CAKE_API int cake_redis_start_shard_check(cake_redis_t *redis, unsigned db, uint64_t duration_ms);

/* Calls fn once with the results so far. Any thread may call this function. Returns 0, CAKE_EINVAL, CAKE_ENOMEM,
 * CAKE_ECLOSED, or CAKE_ENOTFOUND if the node has not started a check. */
CAKE_API int cake_redis_read_shard_check(cake_redis_t *redis, cake_redis_shard_check_fn fn, void *arg);

/* Returns the hash slot of a key, from 0 to 16383, as CLUSTER KEYSLOT does. Any thread may call this function. */
CAKE_API unsigned cake_redis_slot(cake_slice_t key);

/* Closes the Redis port, disconnects its clients and frees the handle. redis may be NULL. cake_node_stop also closes
 * the Redis port, so you do not need to call this function before you stop the node.
 *
 * The call blocks. Returns 0, or CAKE_EDEADLK on the event loop thread. */
CAKE_API int cake_redis_close(cake_redis_t *redis);

/* Replaces the set of users. The Redis port retains its own reference to the new set. Open connections continue with
 * their users' new rights. A connection is closed if its user was removed or has a different password.
 *
 * Any thread may call this function. Returns 0, CAKE_EINVAL if an argument is NULL, or CAKE_ECLOSED. */
CAKE_API int cake_redis_set_users(cake_redis_t *redis, cake_users_t *users);

/* Loads a new PEM certificate and private key, which apply to new connections. After an error, the previous certificate
 * stays in use. Any thread may call this function.
 *
 * Returns 0, CAKE_ECLOSED, or one of these errors:
 *
 * - CAKE_EINVAL: An argument is NULL, or the Redis port was opened without TLS.
 * - CAKE_ENOTFOUND or CAKE_EPARSE: The certificate file or the key file is missing or invalid. */
CAKE_API int cake_redis_reload_tls(cake_redis_t *redis, const char *cert_file, const char *key_file);

#ifdef __cplusplus
}
#endif

#endif
