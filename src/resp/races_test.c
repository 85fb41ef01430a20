/* Races every pair and triple of the commands below on three simulated nodes, and checks the results with spec_test.h.
 *
 * Each race has a key of its own, so one cluster runs all of them together. The nodes start with equal keys, are cut
 * off from each other, run one command each, and are then reconnected.
 *
 * With CAKE_TEST_ALL_ORDERS=1, each scenario runs three times, so that each pair of nodes is reconnected first.
 * With CAKE_TEST_LOG=1, the test prints every violation.
 * ctest: no-tsan: it has one thread */
#include "resp/clients_test.h"
#include "resp/spec_test.h"

#include <stdlib.h>

#define NODES        3
#define PIPELINE     500u /* races per round trip */
#define SHORT_TTL_MS 120000u
#define LONG_TTL_MS  86400000u
#define LAST_REPLY   "+PONG\r\n"

enum { NOTHING, SET, SET_EX, DEL, INCR, EXPIRE, EXTEND, PERSIST, HSET_A, HSET_B, HDEL_A, HDEL_B, HINCRBY, SADD, SREM };

static const spec_command_t commands[] = {
    [NOTHING] = {"EXISTS @", SPEC_NOTHING},
    [SET] = {"SET @ 100", SPEC_PUT, SPEC_STRING, 0, 100},
    [SET_EX] = {"SET @ 200 PXAT <", SPEC_PUT, SPEC_STRING, 0, 200, SPEC_SHORT_TTL},
    [DEL] = {"DEL @", SPEC_DELETE},
    [INCR] = {"INCR @", SPEC_ADD, SPEC_STRING, 0, 1},
    [EXPIRE] = {"PEXPIREAT @ <", SPEC_EXPIRE, .ttl = SPEC_SHORT_TTL},
    [EXTEND] = {"PEXPIREAT @ >", SPEC_EXPIRE, .ttl = SPEC_LONG_TTL},
    [PERSIST] = {"PERSIST @", SPEC_EXPIRE, .ttl = SPEC_NO_TTL},
    [HSET_A] = {"HSET @ a 300", SPEC_PUT, SPEC_HASH, 0, 300},
    [HSET_B] = {"HSET @ b 400", SPEC_PUT, SPEC_HASH, 1, 400},
    [HDEL_A] = {"HDEL @ a", SPEC_REMOVE, SPEC_HASH, 0},
    [HDEL_B] = {"HDEL @ b", SPEC_REMOVE, SPEC_HASH, 1},
    [HINCRBY] = {"HINCRBY @ a 1", SPEC_ADD, SPEC_HASH, 0, 1},
    [SADD] = {"SADD @ a", SPEC_PUT, SPEC_SET, 0, 1},
    [SREM] = {"SREM @ a", SPEC_REMOVE, SPEC_SET, 0},
};

/* Each row lists the commands that make a starting key. */
static const int starts[][3] = {{NOTHING},         {SET},           {SET_EX},       {INCR},
                                {HSET_A},          {HINCRBY},       {INCR, EXPIRE}, {HSET_A, HSET_B, EXPIRE},
                                {HINCRBY, EXPIRE}, {HSET_A, EXPIRE}};

#define COMMANDS CAKE_COUNT_OF(commands)
#define RACES    (CAKE_COUNT_OF(starts) * COMMANDS * COMMANDS * COMMANDS)

typedef enum violation { DIVERGED, NOT_SERIAL, TTL_UNTRUE, INHERITED, VIOLATION_KINDS } violation_t;

static const char *const violation_names[] = {
    [DIVERGED] = "the nodes disagree",
    [NOT_SERIAL] = "no order of the commands gives the result",
    [TTL_UNTRUE] = "the key changed differently than its TTL said",
    [INHERITED] = "a new key inherited a TTL or content",
};

typedef struct scenario {
    int first_link[2];       /* These two nodes are reconnected before the third one. */
    int64_t node_1_ahead_ms; /* With a fast clock, the earliest command gets the latest timestamp. */
    bool expires_apart;      /* The short expiry time passes before the nodes are reconnected. */
} scenario_t;

typedef struct trial {
    cluster_t cluster;
    client_t clients[NODES + 1]; /* The index is the node ID. */
    uint64_t started_ms;
    unsigned found[VIOLATION_KINDS];
    spec_key_t before[RACES], now[RACES], other[RACES]; /* These hold the keys as they were read at different times. */
} trial_t;

/* ---- races ------------------------------------------------------------------------------------------------------- */

static const int *start_commands_of(size_t race)
{
    return starts[race / (COMMANDS * COMMANDS * COMMANDS)];
}

static const spec_command_t *command_of(size_t race, int node)
{
    for (int id = 1; id < node; id++)
        race /= COMMANDS;
    return &commands[race % COMMANDS];
}

static spec_key_t start_of(size_t race)
{
    spec_key_t key = {SPEC_NONE};
    for (size_t i = 0; i < CAKE_COUNT_OF(starts[0]); i++)
        key = spec_apply(key, &commands[start_commands_of(race)[i]]);
    return key;
}

static void report(trial_t *trial, violation_t violation, size_t race, spec_key_t key)
{
    const spec_key_t start = start_of(race);
    trial->found[violation]++;
    if (getenv("CAKE_TEST_LOG") != NULL)
        printf("%s: type %d, TTL %d, {%d, %d}; %s | %s | %s: type %d, TTL %d, {%d, %d}\n", violation_names[violation],
               start.type, start.ttl, start.slots[0], start.slots[1], command_of(race, 1)->text,
               command_of(race, 2)->text, command_of(race, 3)->text, key.type, key.ttl, key.slots[0], key.slots[1]);
}

/* ---- talking to the nodes ---------------------------------------------------------------------------------------- */

static void append_command(const trial_t *trial, cake__buf_t *request, size_t race, const char *text)
{
    for (const char *at = text; *at != '\0'; at++) {
        if (*at == '@')
            cake__put_text(request, "k%zu", race);
        else if (*at == '<' || *at == '>')
            cake__put_text(request, "%llu",
                           (unsigned long long)trial->started_ms + (*at == '<' ? SHORT_TTL_MS : LONG_TTL_MS));
        else
            cake__put_u8(request, (uint8_t)*at);
    }
    cake__put_text(request, "\r\n");
}

static bool has_last_reply(void *arg)
{
    const cake__buf_t *in = &((client_t *)arg)->in;
    const size_t len = strlen(LAST_REPLY);
    return in->len >= len && memcmp(in->data + in->len - len, LAST_REPLY, len) == 0;
}

/* Sends and frees the request. Returns the replies as one string, which is valid until the client's next request. */
static const char *exchange(client_t *client, cake__buf_t *request)
{
    cake__buf_clear(&client->in);
    cake__put_text(request, "PING\r\n");
    client_send(client, cake__buf_slice(request));
    cake__buf_free(request);
    assert_true(client_wait(client, has_last_reply));
    cake__put_u8(&client->in, 0);
    return (const char *)client->in.data;
}

/* Returns the number in an integer or bulk reply, and 0 for any other reply. Moves *at to the next reply. */
static long long read_number(const char **at)
{
    bool is_bulk = (*at)[0] == '$' && (*at)[1] != '-';
    if (is_bulk)
        *at = strchr(*at, '\n') + 1;
    long long number = is_bulk || **at == ':' ? strtoll(*at + !is_bulk, NULL, 10) : 0;
    *at = strchr(*at, '\n') + 1;
    return number;
}

static spec_key_t parse_key(const trial_t *trial, const char **at)
{
    const int string = (int)read_number(at), field_a = (int)read_number(at), field_b = (int)read_number(at);
    const int member_a = (int)read_number(at);
    const long long expiry_ms = read_number(at);
    spec_key_t key = {.slots = {string + field_a + member_a, field_b}};
    key.type = string != 0 ? SPEC_STRING : field_a + field_b != 0 ? SPEC_HASH : member_a != 0 ? SPEC_SET : SPEC_NONE;
    if (expiry_ms > 0)
        key.ttl = (uint64_t)expiry_ms < trial->started_ms + LONG_TTL_MS ? SPEC_SHORT_TTL : SPEC_LONG_TTL;
    return key;
}

static void read_keys(trial_t *trial, int node, spec_key_t *keys)
{
    client_t *client = &trial->clients[node];
    for (size_t first = 0; first < RACES; first += PIPELINE) {
        const size_t end = (size_t)cake__min_u64(first + PIPELINE, RACES);
        cake__buf_t request;
        cake__buf_init(&request, client->in.alloc);
        for (size_t race = first; race < end; race++)
            append_command(trial, &request, race, "GET @\r\nHGET @ a\r\nHGET @ b\r\nSISMEMBER @ a\r\nPEXPIRETIME @");
        const char *replies = exchange(client, &request);
        for (size_t race = first; race < end; race++)
            keys[race] = parse_key(trial, &replies);
    }
}

/* Runs one command for each race on the node. The function `choose` gets the race and `argument`. */
static void run_commands(trial_t *trial, int node, const spec_command_t *(*choose)(size_t, int), int argument)
{
    client_t *client = &trial->clients[node];
    for (size_t first = 0; first < RACES; first += PIPELINE) {
        cake__buf_t request;
        cake__buf_init(&request, client->in.alloc);
        for (size_t race = first; race < first + PIPELINE && race < RACES; race++)
            append_command(trial, &request, race, choose(race, argument)->text);
        (void)exchange(client, &request);
    }
}

static const spec_command_t *start_command(size_t race, int step)
{
    return &commands[start_commands_of(race)[step]];
}

static const spec_command_t *same_command(size_t race, int command)
{
    return &commands[command];
}

/* ---- a scenario -------------------------------------------------------------------------------------------------- */

static void converge(trial_t *trial)
{
    cluster_wait(&trial->cluster, cluster_is_equal, 60000);
    cake__world_run_for(trial->cluster.world, 3 * SECOND_NS); /* A node may react to a write with another write. */
    cluster_wait(&trial->cluster, cluster_is_equal, 60000);
}

static void pass_short_expiry_time(const trial_t *trial)
{
    uint64_t now_ms = cake__world_wall_ms(trial->cluster.world), until_ms = trial->started_ms + SHORT_TTL_MS + 10000;
    cake__world_run_for(trial->cluster.world, (until_ms - cake__min_u64(now_ms, until_ms)) * CAKE_NS_PER_MS);
}

static void race_and_reconnect(trial_t *trial, const scenario_t *scenario)
{
    cluster_t *cluster = &trial->cluster;
    for (int step = 0; step < (int)CAKE_COUNT_OF(starts[0]); step++)
        run_commands(trial, 2, start_command, step);
    converge(trial);
    for (int id = 1; id <= NODES; id++)
        cluster_cut_off(cluster, id, true);
    for (int id = 1; id <= NODES; id++)
        run_commands(trial, id, command_of, id);
    if (scenario->expires_apart)
        pass_short_expiry_time(trial);
    cake__world_cut_both(cluster->world, (uint32_t)scenario->first_link[0], (uint32_t)scenario->first_link[1], false);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    for (int id = 1; id <= NODES; id++)
        cluster_cut_off(cluster, id, false);
    converge(trial);
}

static void check_results(trial_t *trial, bool has_expired)
{
    read_keys(trial, 1, trial->before);
    read_keys(trial, 2, trial->now);
    read_keys(trial, 3, trial->other);
    for (size_t race = 0; race < RACES; race++) {
        const spec_command_t *const racing[] = {command_of(race, 1), command_of(race, 2), command_of(race, 3)};
        const spec_key_t key = trial->before[race];
        if (!spec_equal(key, trial->now[race]) || !spec_equal(key, trial->other[race]))
            report(trial, DIVERGED, race, key);
        else if (!spec_allows(start_of(race), racing, has_expired, key))
            report(trial, NOT_SERIAL, race, key);
    }
}

/* Every key gets one more hash field, and then the short expiry time passes. */
static void check_future(trial_t *trial)
{
    run_commands(trial, 1, same_command, HSET_B);
    converge(trial);
    read_keys(trial, 1, trial->now);
    pass_short_expiry_time(trial);
    read_keys(trial, 1, trial->other);
    for (size_t race = 0; race < RACES; race++) {
        const spec_key_t before = trial->before[race], now = trial->now[race];
        if (before.type == SPEC_NONE && !spec_equal(now, spec_apply(before, &commands[HSET_B])))
            report(trial, INHERITED, race, now);
        if (!spec_equal(trial->other[race], spec_expire(now)))
            report(trial, TTL_UNTRUE, race, trial->other[race]);
    }
}

static uint64_t count_leaked_records(trial_t *trial)
{
    cake_store_stats_t stats;
    run_commands(trial, 1, same_command, DEL);
    cake__world_run_for(trial->cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_stats(trial->cluster.members[2].store, &stats), 0);
    return stats.live + stats.tombstones;
}

static void run_races(const scenario_t *scenario)
{
    trial_t *trial = calloc(1, sizeof *trial);
    unsigned violations = 0;
    assert_non_null(trial);
    cluster_open(&trial->cluster, NODES, 1, NULL);
    cake__host_jump_clock(trial->cluster.members[1].host, scenario->node_1_ahead_ms);
    trial->started_ms = cake__world_wall_ms(trial->cluster.world);
    for (int id = 1; id <= NODES; id++) {
        cluster_answer(&trial->cluster, id);
        client_open(&trial->clients[id], &trial->cluster, id);
        assert_answer(&trial->clients[id], "SELECT 2", "+OK\r\n");
    }
    race_and_reconnect(trial, scenario);
    check_results(trial, scenario->expires_apart);
    check_future(trial);
    uint64_t leaked = count_leaked_records(trial);
    for (int kind = 0; kind < VIOLATION_KINDS; kind++) {
        printf("%6u of %zu races: %s\n", trial->found[kind], RACES, violation_names[kind]);
        violations += trial->found[kind];
    }
    for (int id = 1; id <= NODES; id++)
        client_close(&trial->clients[id]);
    cluster_close(&trial->cluster);
    free(trial);
    assert_int_equal(violations, 0);
    assert_int_equal(leaked, 0);
}

static void run_scenario(void **state)
{
    scenario_t scenario = *(const scenario_t *)*state;
    const int orders = getenv("CAKE_TEST_ALL_ORDERS") != NULL ? NODES : 1;
    for (int order = 0; order < orders; order++) {
        run_races(&scenario);
        for (size_t i = 0; i < CAKE_COUNT_OF(scenario.first_link); i++)
            scenario.first_link[i] = scenario.first_link[i] % NODES + 1;
    }
}

int main(void)
{
    static scenario_t scenarios[] = {
        {{1, 2}, 0, false},
        {{2, 3}, 5000, false},
        {{1, 3}, 0, true},
        {{1, 2}, 5000, true},
    };
    const struct CMUnitTest tests[] = {
        {"plain", run_scenario, .initial_state = &scenarios[0]},
        {"with_clock_skew", run_scenario, .initial_state = &scenarios[1]},
        {"with_expiry", run_scenario, .initial_state = &scenarios[2]},
        {"with_clock_skew_and_expiry", run_scenario, .initial_state = &scenarios[3]},
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    else if (CAKE_TEST_PART > 1 && getenv("CAKE_TEST_LOG") == NULL)
        cmocka_set_test_filter("plain");
    return cmocka_run_group_tests(tests, NULL, NULL);
}
