/* routes.c: what the server answers to, in one table. */
#include "server/admin/backup.h"
#include "server/admin/cluster.h"
#include "server/admin/groups.h"
#include "server/admin/metrics.h"
#include "server/http/consistent.h"
#include "server/admin/convert.h"
#include "server/admin/diagnosis.h"
#include "server/http/health.h"
#include "server/admin/load.h"
#include "server/admin/page.h"
#include "server/http/redis.h"
#include "server/http/register_list.h"
#include "server/admin/settings.h"
#include "server/admin/shard_check.h"
#include "server/admin/shards.h"
#include "server/http/shard_map.h"
#include "server/http/store_shards.h"
#include "server/routes.h"

#define RELAY_READ_MS 10000u
#define RELAY_JOB_MS  (7u * 24 * 3600 * 1000) /* A relay ends earlier if its client or its target is gone. */

static const char *const put_queries[] = {"consistency", "ttl", NULL};
static const char *const delete_queries[] = {"consistency", NULL};
static const char *const add_queries[] = {"consistency", "add", NULL};
static const char *const read_queries[] = {"consistency", NULL};
static const char *const list_queries[] = {"prefix", "after", "limit", "values", "consistency", NULL};
static const char *const kv_queries[] = {"prefix", "after", "limit", "values", "consistency", "export", "local", NULL};
static const char *const scan_queries[] = {"prefix", "after", "limit", "values", "export", NULL};
static const char *const unlisted_queries[] = {"prefix", "without_lists", "consistency", NULL};
static const char *const item_queries[] = {"after", "limit", "consistency", NULL};
static const char *const member_queries[] = {"prefix", "after", "limit", "consistency", NULL};
static const char *const register_queries[] = {"prefix", "after", "limit", NULL};
static const char *const score_queries[] = {"least", "most", "skip", "limit", "descending", "consistency", NULL};
static const char *const watch_queries[] = {"after", "values", "by_shard", "local", NULL};
static const char *const prefix_queries[] = {"prefix", NULL};
static const char *const convert_queries[] = {"db", "from", "to", "old_keys", NULL};
static const char *const load_queries[] = {"chunk", "load", NULL};
static const char *const fence_queries[] = {"claim", "finish", NULL};
static const char *const copy_queries[] = {"from",    "to",         "shards", "replicas", "confirm",
                                           "idle_ms", "unverified", "node",   NULL};
static const char *const node_queries[] = {"node", NULL};
static const char *const check_queries[] = {"db", "seconds", NULL};
static const char *const wait_queries[] = {"wait", NULL};
static const char *const bulk_queries[] = {"consistency", "ttl", "as_of", NULL};
static const char *const ttl_queries[] = {"ttl", NULL};
static const char *const sequence_queries[] = {"add", "ttl", NULL};
static const char *const take_queries[] = {"lease", "wait", NULL};
static const char *const renew_queries[] = {"token", "lease", NULL};
static const char *const release_queries[] = {"token", NULL};
static const char *const group_queries[] = {"prefix", "unhealthy", NULL};

/* What maps and sets have in common. names: what the query of a listing takes. */
#define COLLECTION_ROUTES(root, kind, names, list)                                                                     \
    {.path = root "/{}/{}/{}",                                                                                         \
     .collection = kind,                                                                                               \
     .method = METHOD_PUT,                                                                                             \
     .queries = put_queries,                                                                                           \
     .conditions = CONDITIONS_EVALUATED,                                                                               \
     .begin = kv_begin_write,                                                                                          \
     .body = kv_take_body,                                                                                             \
     .finish = kv_change,                                                                                              \
     .end = counters_end},                                                                                             \
        {.path = root "/{}/{}/{}",                                                                                     \
         .collection = kind,                                                                                           \
         .method = METHOD_GET,                                                                                         \
         .queries = read_queries,                                                                                      \
         .finish = kv_get,                                                                                             \
         .end = counters_end},                                                                                         \
        {.path = root "/{}/{}/{}",                                                                                     \
         .collection = kind,                                                                                           \
         .method = METHOD_DELETE,                                                                                      \
         .queries = delete_queries,                                                                                    \
         .conditions = CONDITIONS_EVALUATED,                                                                           \
         .begin = kv_begin_delete,                                                                                     \
         .finish = kv_change,                                                                                          \
         .end = counters_end},                                                                                         \
        {.path = root "/{}/{}/{}",                                                                                     \
         .collection = kind,                                                                                           \
         .method = METHOD_PATCH,                                                                                       \
         .queries = put_queries,                                                                                       \
         .conditions = CONDITIONS_MUST_EXIST,                                                                          \
         .begin = kv_begin_expire,                                                                                     \
         .finish = kv_expire,                                                                                          \
         .end = counters_end},                                                                                         \
        WHOLE_COLLECTION_ROUTES(root, kind, names, list)

/* These routes apply to a collection as a whole. */
#define WHOLE_COLLECTION_ROUTES(root, kind, names, list)                                                               \
    {.path = root "/{}/{}",                                                                                            \
     .collection = kind,                                                                                               \
     .method = METHOD_PATCH,                                                                                           \
     .queries = put_queries,                                                                                           \
     .conditions = CONDITIONS_MUST_EXIST,                                                                              \
     .begin = kv_begin_expire,                                                                                         \
     .finish = kv_expire,                                                                                              \
     .end = counters_end},                                                                                             \
        {.path = root "/{}/{}",                                                                                        \
         .collection = kind,                                                                                           \
         .method = METHOD_GET,                                                                                         \
         .queries = names,                                                                                             \
         .finish = list,                                                                                               \
         .end = counters_end},                                                                                         \
        {.path = root "/{}",                                                                                           \
         .collection = kind,                                                                                           \
         .method = METHOD_GET,                                                                                         \
         .queries = list_queries,                                                                                      \
         .finish = list_elements,                                                                                      \
         .end = counters_end},                                                                                         \
    {                                                                                                                  \
        .path = root "/{}/{}", .collection = kind, .method = METHOD_DELETE, .queries = delete_queries,                 \
        .finish = kv_drop, .end = counters_end                                                                         \
    }

/* These routes pass a JSON body to cake_groups_operate. */
#define GROUP_OPERATION_ROUTE(path_, finish_)                                                                          \
    {                                                                                                                  \
        .path = path_, .method = METHOD_POST, .access = CAKE_ACCESS_ADMIN, .max_body_bytes = 4096,                     \
        .body = kv_take_body, .finish = finish_, .end = groups_end_operation                                           \
    }

static const char *const signal_queries[] = {"serving", "safe-to-stop", NULL};
static const char *const progress_queries[] = {"progress", NULL};

/* These routes pass a JSON body to cake_cluster_operate. */
#define CLUSTER_OPERATION_ROUTE(path_, finish_)                                                                        \
    {                                                                                                                  \
        .path = (path_), .method = METHOD_POST, .access = CAKE_ACCESS_ADMIN, .max_body_bytes = 4096,                   \
        .queries = progress_queries, .body = kv_take_body, .finish = (finish_), .end = cluster_end_operation           \
    }

const route_t http_routes[] = {
    {.path = "/", .method = METHOD_GET, .is_open = true, .finish = info_page},
    {.path = "/ui/{}", .method = METHOD_GET, .is_open = true, .finish = page_get_file},
    {.path = "/session", .method = METHOD_GET, .access = CAKE_ACCESS_LIST_KEYSPACES, .finish = page_get_session},
    {.path = "/openapi.json", .method = METHOD_GET, .is_open = true, .finish = info_description},
    {.path = "/healthz", .method = METHOD_GET, .is_open = true, .finish = info_health},
    {.path = "/readyz",
     .method = METHOD_GET,
     .is_open = true,
     .queries = signal_queries,
     .finish = health_get_signal,
     .end = health_end_signal},
    {.path = "/metrics", .method = METHOD_GET, .access = CAKE_ACCESS_STATUS, .finish = info_metrics},
    {.path = "/members", .method = METHOD_GET, .access = CAKE_ACCESS_STATUS, .finish = info_members},
    {.path = "/members/{}", .method = METHOD_DELETE, .access = CAKE_ACCESS_ADMIN, .finish = job_forget},
    CLUSTER_OPERATION_ROUTE("/cluster/forget", cluster_forget),
    CLUSTER_OPERATION_ROUTE("/cluster/replicas", cluster_replicas),
    CLUSTER_OPERATION_ROUTE("/cluster/recover", cluster_recover),
    CLUSTER_OPERATION_ROUTE("/cluster/keyspaces", cluster_create_keyspace),
    CLUSTER_OPERATION_ROUTE("/cluster/keyspaces/alter", cluster_alter_keyspace),
    CLUSTER_OPERATION_ROUTE("/cluster/keyspaces/delete", cluster_delete_keyspace),
    {.path = "/cluster/verify-registers",
     .method = METHOD_POST,
     .access = CAKE_ACCESS_ADMIN,
     .finish = cluster_verify_registers,
     .end = cluster_end_operation},
    {.path = "/cluster/load",
     .method = METHOD_POST,
     .queries = load_queries,
     .access = CAKE_ACCESS_ADMIN,
     .max_body_bytes = CAKE_SHARD_CHUNK_MAX,
     .begin = kv_expect_body,
     .body = kv_take_body,
     .finish = load_chunk,
     .end = load_end},
    {.path = "/cluster/load/databases",
     .method = METHOD_POST,
     .queries = fence_queries,
     .access = CAKE_ACCESS_ADMIN,
     .finish = load_databases,
     .end = load_end},
    {.path = "/cluster/copy",
     .method = METHOD_POST,
     .queries = copy_queries,
     .access = CAKE_ACCESS_ADMIN,
     .relay_timeout_ms = RELAY_JOB_MS,
     .finish = load_copy,
     .end = load_end},
    {.path = "/cluster/convert", .method = METHOD_GET, .access = CAKE_ACCESS_STATUS, .finish = convert_get},
    {.path = "/cluster/convert",
     .method = METHOD_POST,
     .queries = convert_queries,
     .access = CAKE_ACCESS_ADMIN,
     .finish = convert_finish,
     .end = convert_end},
    {.path = "/cluster/settings",
     .method = METHOD_GET,
     .access = CAKE_ACCESS_STATUS,
     .finish = settings_finish,
     .end = settings_end},
    {.path = "/cluster/settings/{}",
     .method = METHOD_PUT,
     .access = CAKE_ACCESS_ADMIN,
     .max_body_bytes = SETTING_VALUE_MAX,
     .begin = kv_expect_body,
     .body = kv_take_body,
     .finish = settings_finish,
     .end = settings_end},
    {.path = "/cluster/settings/{}",
     .method = METHOD_DELETE,
     .access = CAKE_ACCESS_ADMIN,
     .finish = settings_finish,
     .end = settings_end},
    {.path = "/cluster/shards",
     .method = METHOD_GET,
     .access = CAKE_ACCESS_STATUS,
     .finish = shards_get,
     .end = store_shards_end},
    {.path = "/cluster/shards/pause", .method = METHOD_POST, .access = CAKE_ACCESS_ADMIN, .finish = shards_pause},
    {.path = "/cluster/shards/resume", .method = METHOD_POST, .access = CAKE_ACCESS_ADMIN, .finish = shards_resume},
    {.path = "/cluster/shards/check",
     .method = METHOD_POST,
     .queries = check_queries,
     .access = CAKE_ACCESS_ADMIN,
     .finish = shard_check_start,
     .end = shard_check_end},
    {.path = "/cluster/shards/check",
     .method = METHOD_GET,
     .access = CAKE_ACCESS_STATUS,
     .finish = shard_check_get,
     .end = shard_check_end},
    {.path = "/status",
     .method = METHOD_GET,
     .queries = node_queries,
     .access = CAKE_ACCESS_STATUS,
     .relay_timeout_ms = RELAY_READ_MS,
     .finish = info_status},
    {.path = "/verify",
     .method = METHOD_POST,
     .queries = node_queries,
     .access = CAKE_ACCESS_ADMIN,
     .relay_timeout_ms = RELAY_JOB_MS,
     .finish = job_verify,
     .end = job_verify_end},
    /* A diagnosis waits for nodes that are down, so an open web UI would distort the percentiles. */
    {.path = "/diagnosis",
     .method = METHOD_GET,
     .is_untimed = true,
     .access = CAKE_ACCESS_STATUS,
     .finish = diagnosis_get},
    {.path = "/backup", .method = METHOD_GET, .access = CAKE_ACCESS_ADMIN, .finish = backup_send, .end = backup_end},
    {.path = "/redis/{}",
     .method = METHOD_POST,
     .access = CAKE_ACCESS_LIST_KEYSPACES, /* The Redis port checks the rights for each command. */
     .begin = kv_expect_body,
     .body = kv_take_body,
     .finish = redis_run_commands},
    {.path = "/events", .method = METHOD_GET, .access = CAKE_ACCESS_STATUS, .finish = watch_cluster},
    {.path = "/kv",
     .method = METHOD_GET,
     .access = CAKE_ACCESS_LIST_KEYSPACES,
     .finish = info_keyspaces,
     .end = store_shards_end},
    {.path = "/kv/{}", .method = METHOD_GET, .queries = kv_queries, .finish = list_documents},
    {.path = "/kv/{}",
     .method = METHOD_POST,
     .queries = bulk_queries,
     .access = CAKE_ACCESS_BULK_WRITE,
     .begin = bulk_begin,
     .body = bulk_body,
     .finish = bulk_finish,
     .end = bulk_end},
    {.path = "/kv/{}", .method = METHOD_DELETE, .queries = delete_queries, .finish = kv_drop},
    {.path = "/kv/{}/{}",
     .method = METHOD_PUT | METHOD_POST,
     .queries = put_queries,
     .conditions = CONDITIONS_EVALUATED,
     .begin = kv_begin_write,
     .body = kv_take_body,
     .finish = kv_change,
     .end = counters_end},
    {.path = "/kv/{}/{}", .method = METHOD_GET, .queries = read_queries, .finish = kv_get, .end = counters_end},
    {.path = "/kv/{}/{}",
     .method = METHOD_DELETE,
     .queries = delete_queries,
     .conditions = CONDITIONS_EVALUATED,
     .begin = kv_begin_delete,
     .finish = kv_change,
     .end = counters_end},
    {.path = "/kv/{}/{}",
     .method = METHOD_PATCH,
     .queries = put_queries,
     .conditions = CONDITIONS_MUST_EXIST,
     .begin = kv_begin_expire,
     .finish = kv_expire},
    {.path = "/consistent/{}",
     .method = METHOD_GET,
     .queries = scan_queries,
     .begin = consistent_begin,
     .finish = consistent_scan,
     .end = consistent_end_scan},
    {.path = "/consistent/{}",
     .method = METHOD_POST,
     .access = CAKE_ACCESS_SELECT, /* The route checks each key of the transaction. */
     .begin = consistent_begin_with_body,
     .body = kv_take_body,
     .finish = consistent_transact,
     .end = consistent_end_transaction},
    {.path = "/consistent/{}/{}", .method = METHOD_GET, .begin = consistent_begin, .finish = consistent_get},
    {.path = "/consistent/{}/{}",
     .method = METHOD_PUT,
     .queries = ttl_queries,
     .conditions = CONDITIONS_EVALUATED,
     .begin = consistent_begin_with_body,
     .body = kv_take_body,
     .finish = consistent_change},
    {.path = "/consistent/{}/{}",
     .method = METHOD_DELETE,
     .conditions = CONDITIONS_EVALUATED,
     .begin = consistent_begin,
     .finish = consistent_change},
    {.path = "/registers/{}",
     .method = METHOD_GET,
     .queries = register_queries,
     .begin = acceptors_begin,
     .finish = register_list_keys},
    {.path = "/registers/{}/{}",
     .method = METHOD_GET,
     .queries = wait_queries,
     .begin = register_begin_get,
     .finish = register_finish},
    {.path = "/registers/{}/{}",
     .method = METHOD_PUT,
     .queries = ttl_queries,
     .conditions = CONDITIONS_EVALUATED,
     .begin = register_begin_change,
     .max_body_bytes = CAKE_REGISTER_VALUE_MAX,
     .body = kv_take_body,
     .finish = register_finish},
    {.path = "/registers/{}/{}",
     .method = METHOD_POST,
     .queries = sequence_queries,
     .conditions = CONDITIONS_EVALUATED,
     .begin = register_begin_change,
     .access = CAKE_ACCESS_UPDATE, /* the answer is the sum */
     .finish = register_finish},
    {.path = "/registers/{}/{}",
     .method = METHOD_DELETE,
     .conditions = CONDITIONS_EVALUATED,
     .begin = register_begin_change,
     .finish = register_finish},
    {.path = "/registers/{}/{}",
     .method = METHOD_PATCH,
     .queries = ttl_queries,
     .conditions = CONDITIONS_EVALUATED,
     .begin = register_begin_change,
     .finish = register_finish},
    {.path = "/locks/{}",
     .keyspace = CAKE_LOCKS,
     .method = METHOD_GET,
     .queries = wait_queries,
     .begin = register_begin_get,
     .finish = register_finish},
    {.path = "/locks/{}",
     .keyspace = CAKE_LOCKS,
     .method = METHOD_POST,
     .queries = take_queries,
     .conditions = CONDITIONS_MUST_BE_NEW,
     .begin = lock_begin_change,
     .max_body_bytes = CAKE_REGISTER_VALUE_MAX,
     .body = kv_take_body,
     .finish = register_finish},
    {.path = "/locks/{}",
     .keyspace = CAKE_LOCKS,
     .method = METHOD_PATCH,
     .queries = renew_queries,
     .conditions = CONDITIONS_MUST_EXIST,
     .begin = lock_begin_change,
     .finish = register_finish},
    {.path = "/locks/{}",
     .keyspace = CAKE_LOCKS,
     .method = METHOD_DELETE,
     .queries = release_queries,
     .conditions = CONDITIONS_MUST_EXIST,
     .begin = lock_begin_change,
     .finish = register_finish},
    {.path = "/acceptors",
     .method = METHOD_GET,
     .access = CAKE_ACCESS_STATUS,
     .begin = acceptors_begin,
     .finish = acceptors_get},
    {.path = "/acceptors",
     .method = METHOD_PUT,
     .access = CAKE_ACCESS_ADMIN,
     .max_body_bytes = 1024,
     .begin = acceptors_begin,
     .body = kv_take_body,
     .finish = acceptors_change},
    {.path = "/acceptors/rescue",
     .method = METHOD_POST,
     .access = CAKE_ACCESS_ADMIN,
     .begin = acceptors_begin,
     .finish = acceptors_rescue},
    {.path = "/groups",
     .method = METHOD_GET,
     .queries = group_queries,
     .access = CAKE_ACCESS_STATUS,
     .begin = groups_begin_list,
     .finish = groups_list,
     .end = groups_end_list},
    GROUP_OPERATION_ROUTE("/groups/transfer", groups_transfer),
    GROUP_OPERATION_ROUTE("/groups/drain", groups_drain),
    GROUP_OPERATION_ROUTE("/groups/backup", groups_backup),
    GROUP_OPERATION_ROUTE("/groups/rescue", groups_rescue),
    GROUP_OPERATION_ROUTE("/groups/delete", groups_delete),
    GROUP_OPERATION_ROUTE("/groups/keep", groups_keep),
    GROUP_OPERATION_ROUTE("/groups/snapshot", groups_snapshot),
    {.path = "/counters/{}/{}",
     .method = METHOD_GET,
     .queries = read_queries,
     .finish = counters_finish,
     .end = counters_end},
    {.path = "/counters/{}/{}",
     .method = METHOD_POST,
     .queries = add_queries,
     .access = CAKE_ACCESS_UPDATE, /* the answer is the sum */
     .begin = counters_begin,
     .finish = counters_finish,
     .end = counters_end},
    {.path = "/counters/{}/{}",
     .method = METHOD_PUT,
     .queries = delete_queries,
     .begin = counters_begin,
     .body = kv_take_body,
     .finish = counters_finish,
     .end = counters_end},
    {.path = "/counters/{}/{}",
     .method = METHOD_DELETE,
     .queries = delete_queries,
     .finish = counters_finish,
     .end = counters_end},
    {.path = "/counters/{}/{}",
     .method = METHOD_PATCH,
     .queries = put_queries,
     .conditions = CONDITIONS_MUST_EXIST,
     .begin = kv_begin_expire,
     .finish = counters_finish,
     .end = counters_end},
    {.path = "/counters/{}",
     .method = METHOD_GET,
     .queries = list_queries,
     .finish = list_elements,
     .end = counters_end},
    COLLECTION_ROUTES("/maps", COLLECTION_MAP, list_queries, list_documents),
    COLLECTION_ROUTES("/sets", COLLECTION_SET, member_queries, list_documents),
    COLLECTION_ROUTES("/sorted", COLLECTION_SORTED, score_queries, sorted_list),
    WHOLE_COLLECTION_ROUTES("/lists", COLLECTION_LIST, item_queries, list_items),
    {.path = "/unlisted/{}",
     .method = METHOD_GET,
     .queries = unlisted_queries,
     .finish = list_unlisted,
     .end = counters_end},
    {.path = "/shards/{}", .method = METHOD_GET, .queries = prefix_queries, .finish = shard_map_get},
    {.path = "/shards/{}/{}", .method = METHOD_GET, .finish = shard_map_get},
    {.path = "/watch/{}",
     .method = METHOD_GET,
     .queries = watch_queries,
     .access = CAKE_ACCESS_WATCH,
     .finish = watch_keyspace},
};

const size_t http_route_count = sizeof(http_routes) / sizeof(http_routes[0]);
