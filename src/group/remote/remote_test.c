/* These tests cover the formats of remote.h, and how cake_groups_operate treats the replies of other nodes.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/remote/remote_test.h"

#include "group/cluster_test.h"

/* ---- Formats ----------------------------------------------------------------------------------------------------- */

static void encode_reply(const cake_group_state_t *state, cake__buf_t *out)
{
    const cake_groups_stats_t stats = {.size = sizeof stats, .replicas = 1, .snapshots_received = 300};
    cake__buf_t scratch = {.alloc = out->alloc};
    cake__groups_report_encode(&(cake_groups_report_t){.stats = &stats}, &scratch, out);
    if (state != NULL)
        cake__groups_report_encode(&(cake_groups_report_t){.replica = state}, &scratch, out);
    cake__buf_free(&scratch);
}

/* The copy has the exact size, so that the address sanitizer notices a read past its end. */
static unsigned check_copy(const cake__buf_t *message, size_t len)
{
    void *copy = cake__memdup(&cake__libc_alloc, message->data, len);
    const unsigned accepted = check_remote_messages(cake__slice(copy, len));
    cake__free(&cake__libc_alloc, copy);
    return accepted;
}

static void check_all_truncations_and_changed_bytes(cake__buf_t *message)
{
    assert_true(check_copy(message, message->len) > 0);
    for (size_t at = 0; at < message->len; at++) {
        (void)check_copy(message, at + 1);
        for (int step = 0; step < 256; step++) {
            message->data[at]++;
            (void)check_copy(message, message->len);
        }
    }
    cake__buf_free(message);
}

static void malformed_messages_are_rejected_or_harmless(void **state)
{
    const cake_group_state_t replica = {.name = "jobs", .kind = "queue", .why = "Full.", .member_count = 8};
    cake__buf_t reply = {.alloc = &cake__libc_alloc}, inspection = reply, operation = reply;
    encode_reply(&replica, &reply);
    cake__groups_inspection_encode("jobs", &inspection);
    cake__groups_operation_encode(&(cake_groups_operation_t){.action = CAKE_GROUPS_BACKUP, .node_id = 2, .dir = "/b"},
                                  &operation);
    check_all_truncations_and_changed_bytes(&reply);
    check_all_truncations_and_changed_bytes(&inspection);
    check_all_truncations_and_changed_bytes(&operation);
}

static void later_fields_do_not_change_the_restriction_of_a_deletion(void **state)
{
    for (uint8_t flag = 0; flag <= 1; flag++) {
        cake_groups_operation_t deletion = {.action = CAKE_GROUPS_DELETE, .group = "jobs"};
        cake__buf_t request = {.alloc = &cake__libc_alloc};
        bool is_restricted;
        cake__groups_operation_encode(&deletion, &request);
        assert_true(cake__groups_operation_decode(cake__buf_slice(&request), &deletion, &is_restricted));
        assert_false(is_restricted);
        cake__put_bytes(&request, (const uint8_t[]){flag, !flag}, 2);
        assert_true(cake__groups_operation_decode(cake__buf_slice(&request), &deletion, &is_restricted));
        assert_int_equal(is_restricted, flag);
        cake__buf_free(&request);
    }
}

/* ---- Operations -------------------------------------------------------------------------------------------------- */

enum { HOSTS = 3, OPERATOR = 4 };

/* A mock host serves the methods of remote.h with scripted replies, in place of real groups. */
typedef struct {
    cake_group_state_t replica;
    int result;          /* The host returns this result for an operation. */
    int busy_count;      /* The host first returns CAKE_EBUSY this many times. */
    int operation_count; /* The host has received this many operations. */
    bool never_commits;
    size_t missing_report_bytes;
    size_t missing_result_bytes;
    bool holds_call; /* The host stores an operation in held_call instead of replying. */
    cake_rpc_call_t *held_call;
} mock_host_t;

typedef struct {
    test_cluster_t test;
    mock_host_t hosts[HOSTS + 1];
    cake_groups_outcome_t outcome;
} mock_cluster_t;

static void mock_inspect(cake_rpc_call_t *call, void *arg)
{
    const mock_host_t *host = arg;
    cake__buf_t reply = {.alloc = &cake__libc_alloc};
    encode_reply(&host->replica, &reply);
    assert_int_equal(cake_rpc_reply(call, reply.data, reply.len - host->missing_report_bytes), 0);
    cake__buf_free(&reply);
}

static void mock_operate(cake_rpc_call_t *call, void *arg)
{
    mock_host_t *host = arg;
    uint8_t reply[4];
    const int result = host->operation_count++ < host->busy_count ? CAKE_EBUSY : host->result;
    if (host->holds_call) {
        host->held_call = call;
        return;
    }
    if (result == 0 && !host->never_commits) {
        host->replica.leader = 1;
        host->replica.commit_index = ++host->replica.last_index;
    }
    cake__store_le(reply, (uint32_t)result, sizeof reply);
    assert_int_equal(cake_rpc_reply(call, reply, sizeof reply - host->missing_result_bytes), 0);
}

static cake_node_t *node_of(mock_cluster_t *mock, int id)
{
    return mock->test.voting.cluster.members[id].node;
}

/* Node 1 has the longest log. Nodes 2 and 3 have a later term, and node 2 has the newest log. */
static int set_up(void **state)
{
    static const cake_rpc_method_t methods[] = {{"inspect", mock_inspect, 0}, {"operate", mock_operate, 0}};
    static const uint64_t last_terms[] = {0, 1, 2, 2}, last_indexes[] = {0, 90, 50, 40};
    mock_cluster_t *mock = *state = calloc(1, sizeof *mock);
    voting_open(&mock->test.voting, OPERATOR);
    for (int id = 1; id <= HOSTS; id++) {
        const cake_rpc_service_t service = {CAKE__GROUPS, methods, CAKE_COUNT_OF(methods), &mock->hosts[id], NULL};
        mock->hosts[id].replica = (cake_group_state_t){
            .name = "g", .kind = "tally", .why = "", .last_term = last_terms[id], .last_index = last_indexes[id]};
        assert_int_equal(cake_node_add_service(node_of(mock, id), &service), 0);
        assert_int_equal(cake_node_publish(node_of(mock, id), CAKE_GROUPS_PUBLISHED, "tally", 6), 0);
    }
    wait_ms(&mock->test, 3000);
    return 0;
}

static int tear_down(void **state)
{
    mock_cluster_t *mock = *state;
    test_close(&mock->test);
    free(mock);
    return 0;
}

static int operate(mock_cluster_t *mock, cake_groups_operation_t operation)
{
    operation.size = sizeof operation;
    mock->outcome = (cake_groups_outcome_t)CAKE_GROUPS_OUTCOME_INIT;
    const int err = cake_groups_operate(node_of(mock, OPERATOR), &operation, &mock->outcome);
    assert_int_equal(err != 0, mock->outcome.message[0] != 0);
    return err;
}

static int rescue(mock_cluster_t *mock)
{
    return operate(mock, (cake_groups_operation_t){.action = CAKE_GROUPS_RESCUE, .group = "g"});
}

static void a_rescue_waits_for_the_newest_replica(void **state)
{
    mock_cluster_t *mock = *state;
    mock->hosts[2].busy_count = INT32_MAX;
    assert_int_equal(rescue(mock), CAKE_EBUSY);
    mock->hosts[2].busy_count = mock->hosts[2].operation_count + 3;
    assert_int_equal(rescue(mock), 0);
    assert_int_equal(mock->outcome.node_id, 2);
    assert_int_equal(mock->outcome.last_index, 50);
    assert_int_equal(mock->hosts[1].operation_count + mock->hosts[3].operation_count, 0);
}

static void a_rescue_skips_damaged_replicas(void **state)
{
    mock_cluster_t *mock = *state;
    for (int id = 1; id <= HOSTS; id++)
        mock->hosts[id].result = CAKE_ECORRUPT;
    assert_int_equal(rescue(mock), CAKE_ECORRUPT);
    mock->hosts[1].result = mock->hosts[3].result = 0;
    assert_int_equal(rescue(mock), 0);
    assert_int_equal(mock->outcome.node_id, 3);
}

static void a_rescue_ignores_the_replicas_of_a_deleted_group(void **state)
{
    mock_cluster_t *mock = *state;
    for (int id = 1; id <= HOSTS; id++) {
        for (int other = 1; other <= HOSTS; other++)
            mock->hosts[other].replica.leader = other == id ? 0 : 2;
        mock->hosts[id].replica.incarnation = (uint64_t)id;
        assert_int_equal(rescue(mock), 0);
        assert_int_equal(mock->outcome.node_id, id);
    }
}

static void a_rescue_is_refused_unless_it_is_known_to_be_necessary(void **state)
{
    mock_cluster_t *mock = *state;
    mock->hosts[3].replica.leader = 3;
    assert_int_equal(rescue(mock), CAKE_ECONFLICT);
    mock->hosts[3].replica.leader = 0;
    mock->hosts[3].missing_report_bytes = 1;
    assert_int_equal(rescue(mock), CAKE_ENOTENOUGHNODES);
    mock->hosts[3].missing_report_bytes = 0;
    assert_int_equal(mock->hosts[2].operation_count, 0);
    mock->hosts[2].result = CAKE_ECONFLICT;
    assert_int_equal(rescue(mock), CAKE_ECONFLICT);
    assert_int_equal(mock->hosts[1].operation_count + mock->hosts[3].operation_count, 0);
}

static void an_unconfirmed_rescue_is_uncertain(void **state)
{
    mock_cluster_t *mock = *state;
    mock->hosts[2].never_commits = true;
    assert_int_equal(rescue(mock), CAKE_EUNCERTAIN);
    mock->hosts[2].result = 1;
    assert_int_equal(rescue(mock), CAKE_EUNCERTAIN);
    mock->hosts[2].result = CAKE_ECORRUPT;
    mock->hosts[2].missing_result_bytes = 1;
    assert_int_equal(rescue(mock), CAKE_EUNCERTAIN);
    assert_int_equal(mock->hosts[1].operation_count + mock->hosts[3].operation_count, 0);
}

static bool has_held_call(void *host)
{
    return ((mock_host_t *)host)->held_call != NULL;
}

static void the_wait_for_a_backup_can_be_canceled(void **state)
{
    mock_cluster_t *mock = *state;
    const cake_groups_operation_t backup = {
        .action = CAKE_GROUPS_BACKUP, .node_id = 1, .dir = "/b", .is_canceled = has_held_call, .arg = &mock->hosts[1]};
    mock->hosts[1].holds_call = true;
    assert_int_equal(operate(mock, backup), CAKE_EUNCERTAIN);
    (void)cake_rpc_fail(mock->hosts[1].held_call, CAKE_ECLOSED, NULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(malformed_messages_are_rejected_or_harmless),
        cmocka_unit_test(later_fields_do_not_change_the_restriction_of_a_deletion),
        cmocka_unit_test_setup_teardown(a_rescue_waits_for_the_newest_replica, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_rescue_skips_damaged_replicas, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_rescue_ignores_the_replicas_of_a_deleted_group, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_rescue_is_refused_unless_it_is_known_to_be_necessary, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_unconfirmed_rescue_is_uncertain, set_up, tear_down),
        cmocka_unit_test_setup_teardown(the_wait_for_a_backup_can_be_canceled, set_up, tear_down),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
