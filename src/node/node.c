/* node.c: starting and stopping a node.
 *
 *   STARTING -> RUNNING -> STOPPING_SERVICES -> STOPPING_EXTENSIONS -> LEAVING -> CLOSING -> freed
 *
 * A node stops in steps, each after the one before has ended. First the application's services end, since they use
 * extensions, such as the store. Then these stop, in reverse order; they may still call other nodes. Then gossip says
 * goodbye. Then everything else closes, and when nothing is left the node is freed.
 *
 * So no handler may be left waiting for what only a later step ends: waits for members, and those of the store, end at
 * once; calls to members end when the handlers' own calls are cut. */
#include "node/node.h"

#include "node/identity_state.h"
#include "node/start.h"
#include "rpc/server.h"

#define PORT_ATTEMPTS   16
#define CALLERS_TICK_MS 1u

uint16_t cake_node_id(const cake_node_t *node)
{
    return node->id;
}

const char *cake_node_address(const cake_node_t *node)
{
    return node->address;
}

const char *cake_node_data_center(const cake_node_t *node)
{
    return node->data_center;
}

const char *cake_node_cluster_id(const cake_node_t *node)
{
    return node->cluster_id;
}

cake_env_t *cake_node_env(const cake_node_t *node)
{
    return node->env;
}

/* ---- clock ------------------------------------------------------------------------------------------------------- */

cake_clock_t *cake_node_clock(cake_node_t *node)
{
    return &node->clock;
}

cake_hlc_t cake_node_now(cake_node_t *node)
{
    cake_hlc_t ts;
    if (cake_clock_now(&node->clock, cake__wall_ms(node->env), &ts) == 0)
        return ts;
    /* The wall clock was set back by more than the drift allowed: go on counting from where the clock stands. */
    while (cake_clock_now(&node->clock, cake_hlc_unix_ms(cake_clock_last(&node->clock)), &ts) != 0)
        ;
    return ts;
}

/* Stamps may be ahead of the wall clock for good reason (store/documents/stamps.h). Then they are held against the
 * last one. */
int cake_node_observe(cake_node_t *node, cake_hlc_t ts)
{
    if (node == NULL)
        return CAKE_EINVAL;
    uint64_t wall_ms = cake__wall_ms(node->env), last = cake_clock_last(&node->clock);
    bool leads = cake_clock_is_too_far_ahead(&node->clock, wall_ms, last);
    return cake_clock_observe(&node->clock, leads ? cake_hlc_unix_ms(last) : wall_ms, ts);
}

/* ---- stopping ---------------------------------------------------------------------------------------------------- */

static void free_node(cake_node_t *node)
{
    cake__membership_free(node);
    cake__seeds_free(node);
    cake__security_free(node);
    cake__map_free(&node->channels);
    cake__free(node->alloc, node->identity);
    cake__free(node->alloc, node->cluster_id);
    cake__free(node->alloc, node->data_center);
    cake__free(node->alloc, node);
}

void cake__node_closing(cake_node_t *node)
{
    node->closing_count++;
}

void cake__node_closed(void *arg)
{
    cake_node_t *node = arg;
    CAKE_ASSERT(node->closing_count > 0);
    if (--node->closing_count > 0 || node->state != CAKE__NODE_CLOSING)
        return;
    cake_event_fn stopped = node->stopped;
    void *stopped_arg = node->stopped_arg;
    free_node(node);
    stopped(stopped_arg);
}

static void close_everything(cake_node_t *node)
{
    CAKE_ASSERT(node->state < CAKE__NODE_CLOSING);
    node->state = CAKE__NODE_CLOSING;
    cake__node_closing(node); /* given back by release_last, so that the count does not reach 0 before */
    cake__identity_close(node);
    cake__membership_close(node);
    cake__seeds_close(node);
    cake__channels_close(node);
    if (node->datagram != NULL) {
        cake__node_closing(node);
        node->env->ops->datagram_close(node->datagram, cake__node_closed, node);
        node->datagram = NULL;
    }
    if (node->server != NULL) {
        cake__node_closing(node);
        int err = cake__rpc_server_close(node->server, cake__node_closed, node);
        CAKE_ASSERT(err == 0);
        node->server = NULL;
    }
}

int cake__node_call(cake_node_t *node, cake__loop_fn fn, void *arg)
{
    int err = cake__node_hold(node);
    if (err != 0)
        return err;
    err = cake__run_on_loop(node->env, fn, arg);
    cake__node_release(node);
    return err;
}

/* Gives back the last count, from a timer, so that no function of the node is on the stack when it is freed. Threads of
 * the application may still be in a call, and nothing tells when they leave it: then the timer looks again. */
static void release_last(void *arg)
{
    cake_node_t *node = arg;
    if (cake__callers_shut(&node->callers))
        cake__node_closed(node);
    else
        cake__timer_arm_ms(node->env, &node->retry_timer, CALLERS_TICK_MS);
}

static void close_and_release(cake_node_t *node)
{
    close_everything(node);
    node->retry_timer = CAKE_TIMER_INIT(release_last, node);
    node->env->ops->timer_arm(node->env, &node->retry_timer, cake__now_ns(node->env));
}

void cake__node_left(cake_node_t *node)
{
    CAKE_ASSERT(node->state == CAKE__NODE_LEAVING);
    close_and_release(node);
}

void cake__extensions_stopped(cake_node_t *node)
{
    node->state = CAKE__NODE_LEAVING;
    cake__membership_leave(node);
}

static void services_ended(void *arg)
{
    cake_node_t *node = arg;
    node->state = CAKE__NODE_STOPPING_EXTENSIONS;
    cake__extensions_stop(node);
}

/* Called again and again while handlers have not answered. If the first cut did not help, the service may be that of an
 * extension, which added it after its init and answers when it is told to stop. */
static void cut_calls(void *arg)
{
    cake_node_t *node = arg;
    cake__channels_reset(node);
    if (node->has_cut_calls)
        cake__extensions_hurry(node);
    node->has_cut_calls = true;
}

void cake__node_stop(cake_node_t *node, cake_event_fn stopped, void *arg)
{
    CAKE_ASSERT(node->state == CAKE__NODE_RUNNING && node->stopped == NULL);
    node->stopped = stopped;
    node->stopped_arg = arg;
    node->state = CAKE__NODE_STOPPING_SERVICES;
    cake__waits_close(node);
    if (cake__rpc_server_rest(node->server, cut_calls, services_ended, node))
        services_ended(node);
}

/* ---- starting ---------------------------------------------------------------------------------------------------- */

int cake__node_parse_addr(const char *text, cake_addr_t *out)
{
    static const char local[] = "localhost:";
    char numeric[32];
    if (text == NULL)
        return CAKE_EINVAL;
    if (strncmp(text, local, sizeof local - 1) != 0)
        return cake_addr_parse(text, out);
    size_t len = strlen(text + sizeof local - 1);
    if (len > 5)
        return CAKE_EPARSE;
    memcpy(numeric, "127.0.0.1:", 10);
    memcpy(numeric + 10, text + sizeof local - 1, len + 1);
    return cake_addr_parse(numeric, out);
}

static bool is_any_address(const cake_addr_t *addr)
{
    static const uint8_t zero[16] = {0};
    return memcmp(addr->ip, zero, sizeof zero) == 0;
}

static int check_name(const cake_log_t *log, const char *member, const char *text)
{
    if (text == NULL || cake__is_name(cake__slice_str(text), CAKE__NODE_NAME_MAX))
        return 0;
    return CAKE__REFUSE(log, CAKE_EINVAL, "%s \"%.200s\" must have 1 to %u bytes of UTF-8 without control characters",
                        member, text, CAKE__NODE_NAME_MAX);
}

int cake__node_check_names(const cake_node_config_t *config, const cake_log_t *log)
{
    if (config->node_id == 0)
        return CAKE__REFUSE(log, CAKE_EINVAL, "node_id must be from 1 to 65535, not 0");
    const int err = check_name(log, "cluster_id", config->cluster_id);
    return err != 0 ? err : check_name(log, "data_center", config->data_center);
}

static int copy_name(cake_node_t *node, const char *text, const char *fallback, char **out)
{
    *out = cake__strdup(node->alloc, text != NULL ? text : fallback);
    return *out == NULL ? CAKE_ENOMEM : 0;
}

static int copy_address(cake_node_t *node, const char *member, const char *text, bool is_public, cake_addr_t *out)
{
    const int err = cake__node_parse_addr(text, out);
    if (err != 0)
        return CAKE__REFUSE(node->log, err, "%s \"%.200s\" must be an IP address with a port, such as 10.0.0.1:7001",
                            member, cake__shown(text));
    if (is_public && is_any_address(out))
        return CAKE__REFUSE(node->log, CAKE_EINVAL,
                            "%s \"%s\" is a wildcard address; set public_addr to an address that other nodes can reach",
                            member, text);
    return 0;
}

static int copy_config(cake_node_t *node, const cake_node_config_t *config)
{
    node->id = config->node_id;
    node->selector = config->selector != NULL ? config->selector : cake_select_data_center_aware;
    node->selector_arg = config->selector_arg;
    node->rpc_limits = config->rpc_limits;
    node->connect_timeout_ms = config->connect_timeout_ms;
    node->worker_lanes = config->worker_lanes;
    node->max_blocking = config->max_blocking;
    node->bootstrap.expect = config->bootstrap_expect;
    node->carrier.is_for_all = config->gossip_over_rpc;
    cake_clock_init(&node->clock, config->max_drift_ms, 0);
    node->generation = config->generation != 0 ? config->generation : cake__wall_ms(node->env);
    int err = cake__node_check_names(config, node->log);
    if (err == 0)
        err = copy_name(node, config->cluster_id, "datacake", &node->cluster_id);
    if (err == 0)
        err = copy_name(node, config->data_center, "default", &node->data_center);
    if (err == 0)
        err = cake__seeds_copy(node, config);
    if (err == 0 && config->public_addr != NULL)
        err = copy_address(node, "public_addr", config->public_addr, true, &node->public_addr);
    if (err == 0)
        err = copy_address(node, "listen_addr", config->listen_addr, config->public_addr == NULL, &node->listen_addr);
    return err;
}

static void ignore(void *arg)
{
    (void)arg;
}

static int listen_at(cake_node_t *node, const cake_addr_t *addr)
{
    char text[CAKE_ADDR_TEXT_MAX];
    cake_addr_format(addr, text);
    cake_rpc_server_config_t config = CAKE_RPC_SERVER_CONFIG_INIT;
    config.env = node->env;
    config.listen_addr = text;
    config.cluster_id = node->cluster_id;
    config.limits = node->rpc_limits;
    config.hooks = cake__node_hooks(node);
    config.worker_lanes = node->worker_lanes;
    config.max_blocking = node->max_blocking;
    int err = cake_rpc_listen(&config, &node->server);
    if (err == 0 && node->tls != NULL)
        cake__rpc_server_lend_tls(node->server, node->tls);
    return err;
}

/* TCP and UDP have the same port number. If any port will do, tries until one is free for both. */
static int open_ports(cake_node_t *node)
{
    bool takes_any = node->listen_addr.port == 0;
    int err = CAKE_EADDRINUSE;
    for (int attempt = 0; err == CAKE_EADDRINUSE && attempt < (takes_any ? PORT_ATTEMPTS : 1); attempt++) {
        err = node->env->ops->datagram_open(node->env, &node->listen_addr, cake__membership_received, node,
                                            &node->datagram);
        if (err != 0)
            return err;
        cake_addr_t addr;
        node->env->ops->datagram_addr(node->datagram, &addr);
        err = listen_at(node, &addr);
        if (err == 0) {
            node->listen_addr = addr;
            break;
        }
        node->env->ops->datagram_close(node->datagram, ignore, NULL);
        node->datagram = NULL;
    }
    node->bootstrap.is_address_new = takes_any && node->public_addr.port == 0;
    if (node->public_addr.family == 0)
        node->public_addr = node->listen_addr;
    if (node->public_addr.port == 0)
        node->public_addr.port = node->listen_addr.port;
    cake_addr_format(&node->public_addr, node->address);
    return err;
}

/* The environment logs the other failures of a socket. */
static int explain_ports(const cake_node_t *node, const char *address, int err)
{
    if (err == CAKE_EINVAL && node->worker_lanes > CAKE__LANES_MAX)
        return CAKE__REFUSE(node->log, err, "worker_lanes must be at most %u, not %u", CAKE__LANES_MAX,
                            node->worker_lanes);
    if (err == CAKE_EINVAL)
        return CAKE__REFUSE(node->log, err, "listen_addr \"%s\" must be an address of this machine", address);
    if (err == CAKE_EADDRINUSE)
        return CAKE__REFUSE(node->log, err,
                            "listen_addr \"%s\" is in use; stop the process that listens there, or choose another port",
                            address);
    return err;
}

typedef struct {
    const cake_node_config_t *config;
    cake_node_t *node;
} start_request_t;

static int start_on_loop(void *arg)
{
    start_request_t *request = arg;
    cake_node_t *node = request->node;
    int err = copy_config(node, request->config);
    if (err == 0)
        err = cake__identity_create(node);
    if (err == 0)
        err = explain_ports(node, request->config->listen_addr, open_ports(node));
    if (err == 0 && (err = cake__membership_start(node)) == CAKE_EINVAL) /* All other settings have been checked. */
        cake__log(node->log, CAKE_LOG_ERROR, "generation %llu is too large", (unsigned long long)node->generation);
    if (err != 0)
        return err;
    cake__identity_start(node);
    err = cake__features_publish(node);
    if (err != 0)
        return err;
    cake__seeds_start(node);
    node->state = CAKE__NODE_RUNNING;
    return 0;
}

typedef struct {
    cake_env_t *env;
    cake_node_t *node;
    cake_gate_t gate;
} stop_request_t;

static void on_node_stopped(void *arg)
{
    stop_request_t *request = arg;
    request->env->ops->gate_open(request->env, &request->gate);
}

static int undo_start(void *arg)
{
    stop_request_t *request = arg;
    request->node->stopped = on_node_stopped;
    request->node->stopped_arg = request;
    close_and_release(request->node);
    return 0;
}

static int begin_stop(void *arg)
{
    stop_request_t *request = arg;
    cake__node_stop(request->node, on_node_stopped, request);
    return 0;
}

/* Runs a stopping function on the loop, waits until the node is freed, and closes the environment if it is the
 * node's. */
static void stop_and_wait(cake_node_t *node, cake__loop_fn how)
{
    cake_env_t *env = node->env;
    bool owns_env = node->owns_env;
    stop_request_t request = {.env = env, .node = node};
    (void)cake__run_and_wait(env, how, &request, &request.gate);
    if (owns_env)
        env->ops->close(env);
}

/* Allocates a node, and makes an environment if none is given. */
static int new_node(const cake_node_config_t *config, cake_node_t **out)
{
    cake_env_t *env = config->env;
    if (env != NULL && !cake__is_here(env))
        return CAKE_ECLOSED;
    if (env != NULL && env->ops->on_loop(env))
        return CAKE_EDEADLK;
    int err = env != NULL ? 0 : cake__default_env(&env);
    if (err != 0)
        return err;
    if (config->env == NULL && config->log != NULL)
        env->log = *config->log;
    cake_node_t *node = cake__calloc(&env->alloc, 1, sizeof *node);
    if (node == NULL) {
        if (config->env == NULL)
            env->ops->close(env);
        return CAKE_ENOMEM;
    }
    node->env = node->keys.env = env;
    node->callers.is_here = cake__here(env);
    node->alloc = &env->alloc;
    node->log = &env->log;
    node->owns_env = config->env == NULL;
    cake__map_init(&node->channels, node->alloc);
    cake__list_init(&node->watches);
    cake__list_init(&node->waits);
    cake__list_init(&node->extensions);
    *out = node;
    return 0;
}

static int start_node(const cake_node_config_t *given, const cake__version_t *version, const cake_log_t *log,
                      cake_node_t **out)
{
    cake_node_config_t config;
    cake_node_t *node;
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    int err = given == NULL ? CAKE_EINVAL : cake__options_copy(&config, sizeof config, given);
    if (err == 0)
        err = new_node(&config, &node);
    if (err != 0)
        return err;
    node->version = *version;
    node->log = log != NULL ? log : node->log;
    start_request_t request = {.config = &config, .node = node};
    err = cake__security_start(node, &config);
    if (err == 0)
        err = cake__run_on_loop(node->env, start_on_loop, &request);
    if (err != 0)
        stop_and_wait(node, undo_start);
    else
        *out = node;
    return err;
}

int cake__node_start_as(const cake_node_config_t *config, const cake__version_t *version, cake_node_t **out)
{
    return start_node(config, version, NULL, out);
}

int cake__node_start_with_log(const cake_node_config_t *config, const cake_log_t *log, cake_node_t **out)
{
    const cake__version_t own = cake__version_own();
    return start_node(config, &own, log, out);
}

int cake_node_start(const cake_node_config_t *config, cake_node_t **out)
{
    return cake__node_start_with_log(config, NULL, out);
}

int cake_node_stop(cake_node_t *node)
{
    if (node == NULL)
        return 0;
    if (!cake__is_here(node->env))
        return CAKE_ECLOSED;
    if (node->env->ops->on_loop(node->env))
        return CAKE_EDEADLK;
    if (node->has_instance) {
        cake__log(node->log, CAKE_LOG_ERROR, "cannot stop the node of an instance; call cake_instance_close instead");
        return CAKE_EBUSY;
    }
    stop_and_wait(node, begin_stop);
    return 0;
}

/* ---- services, selection, statistics ----------------------------------------------------------------------------- */

typedef struct {
    cake_node_t *node;
    const cake_rpc_service_t *service;
} service_request_t;

/* A closing node has no server any more, but calls that end because of that may still come here. */
static int add_service(void *arg)
{
    const service_request_t *request = arg;
    cake_node_t *node = request->node;
    if (node->server == NULL || (cake__node_is_stopping(node) && !node->is_extending))
        return CAKE_ECLOSED;
    return cake__rpc_server_add(node->server, request->service, !node->is_extending);
}

int cake_node_add_service(cake_node_t *node, const cake_rpc_service_t *service)
{
    service_request_t request = {node, service};
    return cake__node_call(node, add_service, &request);
}

typedef struct {
    cake_node_t *node;
    const char *name;
    cake_gate_t gate; /* of the thread that waits; not used on the loop, which does not */
    bool is_waiting;
} removal_t;

/* The server is looked up here, since it goes away on the loop. */
static int remove_service(void *arg)
{
    removal_t *removal = arg;
    cake_rpc_server_t *server = removal->node->server;
    return server == NULL ? CAKE_ECLOSED
                          : cake__rpc_server_remove(server, removal->name, removal->is_waiting ? &removal->gate : NULL);
}

int cake_node_remove_service(cake_node_t *node, const char *name)
{
    int err = cake__node_hold(node);
    if (err != 0)
        return err;
    removal_t removal = {.node = node, .name = name, .is_waiting = !node->env->ops->on_loop(node->env)};
    err = removal.is_waiting ? cake__run_and_wait(node->env, remove_service, &removal, &removal.gate)
                             : remove_service(&removal);
    cake__node_release(node);
    return err;
}

int cake__node_select(cake_node_t *node, cake_selection_t *selection)
{
    selection->local_id = node->id;
    selection->local_data_center = node->data_center;
    selection->rotation = node->rotation++;
    selection->node_count = 0;
    selection->live = selection->required = 0;
    cake_selection_t asked = *selection; /* a program's selector may change it and then call the default one */
    int err = node->selector(&asked, node->selector_arg);
    selection->node_count = asked.node_count;
    selection->live = asked.live;
    selection->required = asked.required;
    return err;
}

bool cake_node_is_duplicate(const cake_node_t *node)
{
    return node->is_duplicate;
}

typedef struct {
    cake_node_t *node;
    cake_node_stats_t *out;
} stats_request_t;

/* Of live members. */
static uint32_t count_data_centers(const cake_node_t *node)
{
    uint32_t count = 0;
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        bool is_new = cake__member_is_live(member);
        for (size_t k = 0; k < i && is_new; k++)
            is_new = !cake__member_is_live(&node->told[k].member) ||
                     strcmp(node->told[k].member.data_center, member->data_center) != 0;
        count += is_new;
    }
    return count;
}

static int read_stats(void *arg)
{
    stats_request_t *request = arg;
    cake_node_t *node = request->node;
    cake_node_stats_t *out = request->out;
    cake__gossip_counters_t counters;
    if (node->state >= CAKE__NODE_CLOSING)
        return CAKE_ECLOSED;
    cake__gossip_counters(node->gossip, &counters);
    *out = (cake_node_stats_t){.alive = counters.live - counters.suspect,
                               .suspect = counters.suspect,
                               .dead = counters.dead,
                               .gossip_sent_bytes = counters.bytes_out,
                               .gossip_received_bytes = counters.bytes_in,
                               .gossip_bad_frames =
                                   counters.frames_malformed + counters.frames_foreign + counters.frames_replayed,
                               .is_isolated = node->is_isolated,
                               .is_duplicate = node->is_duplicate};
    out->data_centers = count_data_centers(node);
    cake_rpc_server_stats_t server;
    if (cake_rpc_server_stats(node->server, &server) == 0) {
        out->rpc_connections = server.connections;
        out->rpc_calls_started = server.calls_started;
        out->rpc_calls_failed = server.calls_failed;
    }
    return 0;
}

int cake_node_stats(cake_node_t *node, cake_node_stats_t *out)
{
    stats_request_t request = {node, out};
    if (out == NULL)
        return CAKE_EINVAL;
    *out = (cake_node_stats_t){0};
    return cake__node_call(node, read_stats, &request);
}
