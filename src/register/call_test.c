/* What calls for a register promise, on a set of acceptors that stays. ctest: no-tsan: one thread */
#include "register/cleanups.h"
#include "register/cluster_test.h"

static int call(voting_t *voting, int id, cake_register_request_t request, cake_register_result_t *result)
{
    request.size = sizeof request;
    request.keyspace = "ks";
    request.key = request.key.len == 0 ? cake_key_str("a") : request.key;
    return cake_register_call(voting->nodes[id].registers, &request, result);
}

static void one_wins_and_versions_grow_over_deletes(void **state)
{
    voting_t voting = {0};
    uint64_t first, found, second;
    voting_open(&voting, 4);
    assert_register(&voting, 4, "a", NULL);
    assert_int_equal(put_if(&voting, 1, "a", "one", 0, &first), 0);
    for (int id = 1; id <= 4; id++) {
        assert_int_equal(put_if(&voting, id, "a", "other", 0, &found), CAKE_ECONFLICT);
        assert_int_equal(found, first);
        assert_register(&voting, id, "a", "one");
    }
    assert_int_equal(cake_register_del_if(voting.nodes[2].registers, "ks", cake_key_str("a"), first + 1),
                     CAKE_ECONFLICT);
    assert_int_equal(cake_register_del_if(voting.nodes[2].registers, "ks", cake_key_str("a"), first), 0);
    assert_register(&voting, 3, "a", NULL);
    pass_ms(&voting, 11000);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(state_of(&voting, id).collected, 1);
        cake__host_jump_clock(voting.cluster.members[id].host, -3600000);
    }
    assert_int_equal(put_if(&voting, 3, "a", "two", 0, &second), 0);
    assert_true(second > first);
    voting_close(&voting);
}

#define ADDITIONS 600

typedef struct sums {
    bool is_given[ADDITIONS + 1];
    int count;
} sums_t;

static void on_sum(const cake_register_result_t *result, void *arg)
{
    sums_t *sums = arg;
    assert_int_equal(result->err, 0);
    assert_in_range(result->number, 1, ADDITIONS);
    assert_false(sums->is_given[result->number]);
    sums->is_given[result->number] = true;
    sums->count++;
}

static void a_sequence_gives_each_number_once_and_in_few_rounds(void **state)
{
    voting_t voting = {0};
    sums_t sums = {0};
    const cake_register_request_t add = {
        .size = sizeof add, .verb = CAKE_REGISTER_ADD, .keyspace = "ks", .key = cake_key_str("a"), .number = 1};
    uint64_t rounds = 0;
    voting_open(&voting, 4);
    for (int id = 1; id <= 4; id++)
        assert_register(&voting, id, "a", NULL);
    cake__host_jump_clock(voting.cluster.members[4].host, -20000);
    for (int i = 0; i < ADDITIONS; i++) {
        assert_int_equal(cake_register_async(voting.nodes[1 + i % 4].registers, &add, on_sum, &sums), 0);
        cake__world_run_for(voting.cluster.world, 50000);
    }
    pass_ms(&voting, 1000);
    assert_int_equal(sums.count, ADDITIONS);
    for (int id = 1; id <= 4; id++)
        rounds += state_of(&voting, id).rounds;
    assert_in_range(rounds, ADDITIONS / CAKE__ROUND_CHANGES_MAX, ADDITIONS / 10);
    voting_close(&voting);
}

/* Returns how many of these changes the node has proposed itself. */
static uint64_t count_up(voting_t *voting, int id, unsigned changes, uint64_t *version)
{
    const uint64_t before = state_of(voting, id).rounds;
    for (unsigned i = 0; i < changes; i++)
        assert_int_equal(put_if(voting, id, "k", "v", *version, version), 0);
    return state_of(voting, id).rounds - before;
}

static void a_node_proposes_for_a_key_as_long_as_it_is_the_only_one_to_change_it(void **state)
{
    voting_t voting = {0};
    uint64_t version = 0;
    voting_open(&voting, 5);
    assert_int_equal(count_up(&voting, 4, 4, &version), 0);
    count_up(&voting, 4, 20, &version);
    assert_int_equal(count_up(&voting, 4, 10, &version), 10);
    assert_int_equal(count_up(&voting, 5, 1, &version), 0);
    count_up(&voting, 4, 1, &version);
    for (int i = 0; i < 40; i++)
        assert_int_equal(count_up(&voting, 4 + i % 2, 1, &version), 0);
    count_up(&voting, 5, 20, &version);
    assert_int_equal(count_up(&voting, 5, 1, &version), 1);
    pass_ms(&voting, 10000);
    assert_int_equal(count_up(&voting, 5, 1, &version), 0);
    voting_close(&voting);
}

static void a_change_with_an_id_happens_once_and_so_does_its_refusal(void **state)
{
    voting_t voting = {0};
    uint8_t ids[2][CAKE_REGISTER_ID_LEN];
    cake_register_result_t result;
    voting_open(&voting, 3);
    cake_register_id(voting.nodes[1].registers, ids[0]);
    cake_register_id(voting.nodes[1].registers, ids[1]);
    const cake_register_request_t add = {.verb = CAKE_REGISTER_ADD, .number = 5, .id = ids[0]};
    const cake_register_request_t put = {
        .verb = CAKE_REGISTER_PUT, .condition = CAKE_REGISTER_IF_VERSION, .id = ids[1]};
    assert_int_equal(call(&voting, 1, add, &result), 0);
    assert_int_equal(call(&voting, 2, put, &result), CAKE_ECONFLICT);
    assert_int_equal(call(&voting, 3, (cake_register_request_t){.verb = CAKE_REGISTER_DEL}, &result), 0);
    assert_int_equal(call(&voting, 3, add, &result), 0);
    assert_int_equal(result.number, 5);
    assert_int_equal(call(&voting, 1, put, &result), CAKE_ECONFLICT);
    assert_register(&voting, 1, "a", NULL);
    pass_ms(&voting, 11000);
    assert_int_equal(call(&voting, 2, add, &result), CAKE_EUNCERTAIN);
    assert_register(&voting, 1, "a", NULL);
    cake__store_be(ids[0], cake__world_wall_ms(voting.cluster.world) + 61000, 6);
    assert_int_equal(call(&voting, 2, add, &result), CAKE_EDRIFT);
    voting_close(&voting);
}

static void an_acceptor_that_hangs_delays_no_call_for_long(void **state)
{
    voting_t voting = {0};
    char key[8];
    voting_open(&voting, 3);
    assert_register(&voting, 1, "a", NULL);
    cake__host_pause(voting.cluster.members[3].host);
    for (int i = 0; i < 200; i++) {
        const uint64_t began_ms = now_ms(&voting);
        snprintf(key, sizeof key, "%d", i);
        assert_int_equal(put_if(&voting, 1, key, key, 0, NULL), 0);
        assert_in_range(now_ms(&voting) - began_ms, 0, 200);
    }
    assert_true(state_of(&voting, 1).taken_over > 0);
    cake__host_resume(voting.cluster.members[3].host);
    pass_ms(&voting, 100);
    assert_register(&voting, 3, "199", "199");
    voting_close(&voting);
}

static void without_a_majority_nothing_is_claimed(void **state)
{
    voting_t voting = {0};
    cake_register_result_t result;
    const cake_register_request_t put = {.verb = CAKE_REGISTER_PUT, .value = {"x", 1}};
    voting_open(&voting, 3);
    voting.nodes[2].refusing.err = voting.nodes[3].refusing.err = CAKE_ENOSPC;
    assert_int_equal(call(&voting, 1, put, &result), CAKE_EUNCERTAIN);
    voting.nodes[2].refusing.err = voting.nodes[3].refusing.err = 0;
    assert_int_equal(put_if(&voting, 1, "b", "kept", 0, NULL), 0);
    crash(&voting, 2);
    crash(&voting, 3);
    pass_ms(&voting, 30000);
    assert_int_equal(call(&voting, 1, put, &result), CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(result.message, "voters 2, 3 are down"));
    assert_int_equal(call(&voting, 1, (cake_register_request_t){.verb = CAKE_REGISTER_GET}, &result),
                     CAKE_ENOTENOUGHNODES);
    crash(&voting, 1);
    restart(&voting, 2);
    restart(&voting, 3);
    assert_register(&voting, 3, "b", "kept");
    voting_close(&voting);
}

static void a_time_to_live_ends_late_and_never_early(void **state)
{
    voting_t voting = {0};
    cake_register_result_t result;
    voting_open(&voting, 4);
    assert_int_equal(call(&voting, 4, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .ttl_ms = 500}, &result), 0);
    const uint64_t version = result.version;
    pass_ms(&voting, 400);
    const uint64_t began_ms = now_ms(&voting);
    assert_int_equal(call(&voting, 1, (cake_register_request_t){.verb = CAKE_REGISTER_EXPIRE, .ttl_ms = 1000}, &result),
                     0);
    assert_int_equal(result.version, version);
    for (int id = 1; id <= 3; id++)
        cake__host_jump_clock(voting.cluster.members[id].host, 3600000);
    pass_ms(&voting, 700);
    assert_int_equal(call(&voting, 2, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .keeps_ttl = true}, &result),
                     0);
    assert_int_equal(
        call(&voting, 2, (cake_register_request_t){.verb = CAKE_REGISTER_WAIT, .expected = result.version}, &result),
        0);
    assert_null(result.doc);
    assert_in_range(now_ms(&voting) - began_ms, 1000, 1050);

    assert_int_equal(call(&voting, 4, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .ttl_ms = 20000}, &result),
                     0);
    for (int id = 1; id <= 3; id++) {
        crash(&voting, id);
        restart(&voting, id);
    }
    assert_register(&voting, 4, "a", "0");
    pass_ms(&voting, 20000);
    assert_register(&voting, 4, "a", NULL);
    assert_int_equal(cake_register_wait(voting.nodes[4].registers, "ks", cake_key_str("a"), 0, 3000, NULL),
                     CAKE_ETIMEDOUT);
    voting_close(&voting);
}

#define FEW_CLEANUPS 8u

static void open_with_few_cleanups(voting_t *voting)
{
    voting_open(voting, 3);
    for (int id = 1; id <= 3; id++)
        voting->nodes[id].registers->cleanups->most = FEW_CLEANUPS;
}

/* Of the keys from `first` on, at node 1. Returns how many calls succeed. */
static unsigned call_each(voting_t *voting, uint64_t first, unsigned count, cake_register_request_t request)
{
    unsigned done = 0;
    for (uint64_t i = first; i < first + count; i++) {
        cake_register_result_t result;
        request.key = cake_key_u64(i);
        done += call(voting, 1, request, &result) == 0 && result.version != 0;
        cake_doc_free(result.doc);
        assert_true(voting->nodes[1].registers->cleanups->all.count <= 2 * FEW_CLEANUPS);
    }
    return done;
}

static void more_leases_than_memory_has_room_for_end_in_their_time(void **state)
{
    const cake_register_request_t get = {.verb = CAKE_REGISTER_GET};
    voting_t voting = {0};
    open_with_few_cleanups(&voting);
    assert_int_equal(
        call_each(&voting, 1000, 1100, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .ttl_ms = 90000}), 1100);
    const uint64_t began_ms = now_ms(&voting);
    assert_int_equal(
        call_each(&voting, 5000, 40, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .ttl_ms = 20000}), 40);
    assert_int_equal(call_each(&voting, 0, 1, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .ttl_ms = 500}), 1);
    pass_ms(&voting, 550);
    assert_int_equal(call_each(&voting, 0, 1, get), 0);
    pass_ms(&voting, began_ms + 19000 - now_ms(&voting));
    assert_int_equal(
        call_each(&voting, 5000, 40, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .keeps_ttl = true}), 40);
    assert_int_equal(call_each(&voting, 5000, 40, get), 40);
    pass_ms(&voting, 3000);
    assert_int_equal(call_each(&voting, 5000, 40, get), 0);
    pass_ms(&voting, 30000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(state_of(&voting, id).collected, 41);
    assert_int_equal(call_each(&voting, 1000, 1100, get), 1100);
    pass_ms(&voting, 180000); /* each scan brings so few */
    assert_int_equal(call_each(&voting, 1000, 1100, get), 0);
    voting_close(&voting);
}

static void deleted_rows_that_cannot_go_yet_keep_no_lease_from_ending(void **state)
{
    voting_t voting = {0};
    open_with_few_cleanups(&voting);
    assert_int_equal(call_each(&voting, 100, 40, (cake_register_request_t){.verb = CAKE_REGISTER_ADD}), 40);
    crash(&voting, 3);
    (void)call_each(&voting, 100, 40, (cake_register_request_t){.verb = CAKE_REGISTER_DEL});
    pass_ms(&voting, 30000);
    assert_int_equal(call_each(&voting, 0, 1, (cake_register_request_t){.verb = CAKE_REGISTER_ADD, .ttl_ms = 500}), 1);
    pass_ms(&voting, 800);
    assert_int_equal(call_each(&voting, 0, 1, (cake_register_request_t){.verb = CAKE_REGISTER_GET}), 0);
    assert_int_equal(state_of(&voting, 1).collected, 0);
    restart(&voting, 3);
    pass_ms(&voting, 120000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(state_of(&voting, id).collected, 41);
    voting_close(&voting);
}

static int append(void *arg, const cake_doc_t *present, cake_slice_t *next)
{
    static char text[8];
    voting_t **rival = arg;
    if (*rival != NULL)
        assert_int_equal(put_if(*rival, 2, "a", "x", 0, NULL), 0);
    *rival = NULL;
    *next = cake__slice(text, (size_t)snprintf(text, sizeof text, "%sy",
                                               present == NULL ? "" : (const char *)cake_doc_value(present).data));
    return 0;
}

static void an_update_begins_again_if_another_came_between(void **state)
{
    voting_t voting = {0}, *rival = &voting;
    voting_open(&voting, 3);
    assert_int_equal(cake_register_update(voting.nodes[1].registers, "ks", cake_key_str("a"), append, &rival, NULL), 0);
    assert_register(&voting, 3, "a", "xy");
    voting_close(&voting);
}

static void bad_input_changes_nothing(void **state)
{
    static char large[CAKE_REGISTER_VALUE_MAX + 1];
    voting_t voting = {0};
    int64_t sum;
    voting_open(&voting, 3);
    cake_registers_t *registers = voting.nodes[1].registers;
    const cake_key_t a = cake_key_str("a"), longest = cake_key_bytes(large, CAKE_REGISTER_NAME_MAX - 2);
    assert_int_equal(cake_register_put(registers, "ks", a, large, sizeof large, NULL), CAKE_ETOOBIG);
    assert_int_equal(cake_register_put(registers, "ks", longest, large, sizeof large - 1, NULL), 0);
    assert_int_equal(cake_register_put(registers, "ks3", longest, "", 0, NULL), CAKE_EINVAL);
    assert_int_equal(cake_register_put(registers, "\1next", a, "", 0, NULL), CAKE_EINVAL);
    assert_int_equal(cake_register_add(registers, "ks", a, INT64_MIN, &sum), 0);
    assert_int_equal(cake_register_add(registers, "ks", a, -1, &sum), CAKE_ETOOBIG);
    assert_int_equal(cake_register_add(registers, "ks", a, 1, &sum), 0);
    assert_true(sum == INT64_MIN + 1);
    const char *const texts[] = {"", "-", "-0", "01", "1 ", "+1", "9223372036854775808"};
    for (size_t i = 0; i < CAKE_COUNT_OF(texts); i++) {
        assert_int_equal(cake_register_put(registers, "ks", a, texts[i], strlen(texts[i]), NULL), 0);
        assert_int_equal(cake_register_add(registers, "ks", a, 1, &sum), CAKE_EPARSE);
        assert_register(&voting, 2, "a", texts[i]);
    }
    voting_close(&voting);
}

static void on_closed(const cake_register_result_t *result, void *arg)
{
    *(int *)arg += result->err == CAKE_ECLOSED || result->err == CAKE_EUNCERTAIN;
}

static void calls_end_when_the_registers_close(void **state)
{
    voting_t voting = {0};
    int ended = 0;
    voting_open(&voting, 3);
    cluster_cut_off(&voting.cluster, 1, true);
    for (cake_register_verb_t verb = CAKE_REGISTER_GET; verb <= CAKE_REGISTER_WAIT; verb++) {
        const cake_register_request_t request = {
            .size = sizeof request, .verb = verb, .keyspace = "ks", .key = cake_key_u64(verb)};
        assert_int_equal(cake_register_async(voting.nodes[1].registers, &request, on_closed, &ended), 0);
    }
    pass_ms(&voting, 10);
    assert_int_equal(cake_registers_close(voting.nodes[1].registers), 0);
    assert_int_equal(ended, CAKE_REGISTER_WAIT + 1);
    voting_close(&voting);
}

typedef struct {
    bool has_gone;
    int err; /* The value is 1 until the call ends. */
} caller_t;

static bool has_caller_gone(void *caller)
{
    return ((const caller_t *)caller)->has_gone;
}

static void keep_error(const cake_register_result_t *result, void *caller)
{
    ((caller_t *)caller)->err = result->err;
}

static void start_put(voting_t *voting, const char *key, caller_t *caller)
{
    const cake_register_request_t request = {.size = sizeof request,
                                             .verb = CAKE_REGISTER_PUT,
                                             .keyspace = "ks",
                                             .key = cake_key_str(key),
                                             .timeout_ms = 60000,
                                             .is_abandoned = has_caller_gone};
    assert_int_equal(cake_register_async(voting->nodes[1].registers, &request, keep_error, caller), 0);
}

static void only_a_delayed_call_ends_when_its_caller_has_gone(void **state)
{
    voting_t voting = {0};
    caller_t prompt = {true, 1}, gone = {false, 1}, patient = {false, 1};
    cake_doc_t *doc;
    voting_open(&voting, 3);
    start_put(&voting, "prompt", &prompt);
    pass_ms(&voting, 500);
    assert_int_equal(prompt.err, 0);
    crash(&voting, 2);
    crash(&voting, 3);
    start_put(&voting, "gone", &gone);
    start_put(&voting, "patient", &patient);
    pass_ms(&voting, 1050);
    gone.has_gone = true;
    pass_ms(&voting, 150);
    assert_true(gone.err == CAKE_ENOTENOUGHNODES || gone.err == CAKE_EUNCERTAIN);
    assert_int_equal(patient.err, 1);
    restart(&voting, 2);
    restart(&voting, 3);
    pass_ms(&voting, 10000);
    assert_int_equal(patient.err, 0);
    assert_int_equal(cake_register_get(voting.nodes[2].registers, "ks", cake_key_str("gone"), &doc), CAKE_ENOTFOUND);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_wins_and_versions_grow_over_deletes),
        cmocka_unit_test(a_sequence_gives_each_number_once_and_in_few_rounds),
        cmocka_unit_test(a_node_proposes_for_a_key_as_long_as_it_is_the_only_one_to_change_it),
        cmocka_unit_test(a_change_with_an_id_happens_once_and_so_does_its_refusal),
        cmocka_unit_test(an_acceptor_that_hangs_delays_no_call_for_long),
        cmocka_unit_test(without_a_majority_nothing_is_claimed),
        cmocka_unit_test(a_time_to_live_ends_late_and_never_early),
        cmocka_unit_test(more_leases_than_memory_has_room_for_end_in_their_time),
        cmocka_unit_test(deleted_rows_that_cannot_go_yet_keep_no_lease_from_ending),
        cmocka_unit_test(an_update_begins_again_if_another_came_between),
        cmocka_unit_test(bad_input_changes_nothing),
        cmocka_unit_test(calls_end_when_the_registers_close),
        cmocka_unit_test(only_a_delayed_call_ends_when_its_caller_has_gone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
