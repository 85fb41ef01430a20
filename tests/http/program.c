/* This program embeds a node with the operator's endpoint, for endpoint_test.py. It accepts some flags of
 * `datacake serve`, so that support/cluster.py can start it. SIGHUP reloads the endpoint, and SIGTERM closes the node.
 *
 * The program blocks its signals only after the start, so a thread of the library that accepts them would end it. */
#include <datacake/http.h>

#include <getopt.h>
#include <locale.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#define SEEDS_MAX 8

enum {
    NODE_ID,
    LISTEN,
    HTTP,
    DATA_DIR,
    SEED,
    CLUSTER_ID,
    TIMEOUT_MS,
    STORAGE,
    TOKEN,
    TOKEN_FILE,
    CERT,
    KEY,
    NO_PORT,
    NODE_TLS,
    FLAG_COUNT
};

static const char *const names[FLAG_COUNT] = {"node-id",    "listen",     "http",    "data-dir", "seed",
                                              "cluster-id", "timeout-ms", "storage", "token",    "http-token",
                                              "http-cert",  "http-key",   "no-port", "node-tls"};

static void write_log(void *arg, cake_log_level_t level, const char *message)
{
    printf("program: %s\n", message);
}

static int read_flags(int argc, char **argv, const char *values[FLAG_COUNT], const char **seeds, size_t *seed_count)
{
    struct option flags[FLAG_COUNT + 1] = {{0}};
    for (int i = 0; i < FLAG_COUNT; i++)
        flags[i] = (struct option){names[i], i >= NO_PORT ? no_argument : required_argument, NULL, i};
    for (int flag; (flag = getopt_long(argc, argv, "", flags, NULL)) != -1;) {
        if (flag >= FLAG_COUNT || *seed_count == SEEDS_MAX)
            return CAKE_EINVAL;
        values[flag] = flag >= NO_PORT ? "" : optarg;
        if (flag == SEED)
            seeds[(*seed_count)++] = optarg;
    }
    return values[NODE_ID] != NULL && values[TIMEOUT_MS] != NULL ? 0 : CAKE_EINVAL;
}

static void serve(cake_instance_t *instance)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGHUP);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    printf("program: the address is %s\n", cake_http_address(instance) != NULL ? cake_http_address(instance) : "none");
    for (int received = 0; sigwait(&signals, &received) == 0 && received == SIGHUP;)
        printf("program: %s\n", cake_http_reload(instance, &outcome) == 0 ? "reloaded" : outcome.message);
}

int main(int argc, char **argv)
{
    const char *values[FLAG_COUNT] = {0}, *seeds[SEEDS_MAX];
    cake_node_config_t node = CAKE_NODE_CONFIG_INIT;
    if (read_flags(argc, argv, values, seeds, &node.seed_count) != 0)
        return 2;
    (void)setlocale(LC_ALL, "");
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    const cake_log_t log = {.write = write_log, .least = CAKE_LOG_INFO};
    const cake_tls_config_t tls = {.cert_file = values[CERT], .key_file = values[KEY], .ca_file = values[CERT]};
    node.node_id = (uint16_t)strtoul(values[NODE_ID], NULL, 10);
    node.listen_addr = values[LISTEN];
    node.cluster_id = values[CLUSTER_ID];
    node.seeds = seeds;
    node.log = &log;
    node.tls = values[NODE_TLS] != NULL ? &tls : NULL;
    cake_store_options_t store = CAKE_STORE_OPTIONS_INIT;
    cake_registers_options_t registers = CAKE_REGISTERS_OPTIONS_INIT;
    store.timeout_ms = registers.timeout_ms = strtoull(values[TIMEOUT_MS], NULL, 10);
    cake_http_options_t http = CAKE_HTTP_OPTIONS_INIT;
    http.address = values[NO_PORT] != NULL ? NULL : values[HTTP];
    http.token = values[TOKEN];
    http.token_file = values[TOKEN_FILE];
    http.cert_file = values[CERT];
    http.key_file = values[KEY];
    const cake_instance_options_t options = {sizeof options, .path = values[DATA_DIR], .storage = values[STORAGE],
                                             .node = &node,  .store = &store,          .registers = &registers,
                                             .http = &http};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_instance_t *instance;
    const int err = cake_instance_open(&options, &instance, &outcome);
    if (err != 0) {
        (void)fprintf(stderr, "%s: %s\n", err == CAKE_EINVAL ? "invalid" : cake_strerror(err), outcome.message);
        return 1;
    }
    serve(instance);
    return cake_instance_close(instance) != 0;
}
