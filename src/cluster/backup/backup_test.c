/* These tests cover backups through a node without votes, and the restore of such a backup as a new cluster.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/backup/for_server.h"
#include "cluster/backup/restore.h"
#include "group/cluster_test.h"
#include "node/identity.h"
#include "register/voters.h"

#include <datacake/backup.h>

#define REGISTER_COUNT 1100 /* A voter lists this many registers in two pages. */

typedef struct {
    test_disk_t registers, wal, snapshots;
    cake_cluster_outcome_t outcome;
    bool is_canceled;
    bool may_omit;
} test_backup_t;

static int open_part(const char *path, cake_storage_t **storage, void *arg)
{
    test_backup_t *backup = arg;
    *storage = disk_open(strcmp(path, "b/registers") == 0 ? &backup->registers
                         : strcmp(path, "b/wal") == 0     ? &backup->wal
                                                          : &backup->snapshots);
    return 0;
}

static bool is_canceled(void *backup)
{
    return ((test_backup_t *)backup)->is_canceled;
}

static int back_up(test_cluster_t *test, int id, unsigned parts, test_backup_t *backup)
{
    const cake_backup_options_t options = {.size = sizeof options,
                                           .dir = "b",
                                           .open = open_part,
                                           .parts = parts,
                                           .is_canceled = is_canceled,
                                           .arg = backup};
    backup->outcome.size = sizeof backup->outcome;
    return (backup->may_omit ? cake__backup_available_groups : cake_backup)(test->voting.cluster.members[id].node,
                                                                            &options, &backup->outcome);
}

static void discard(test_backup_t *backup)
{
    disk_lose(&backup->registers);
    disk_lose(&backup->wal);
    disk_lose(&backup->snapshots);
}

/* The store of the crashed node stands for the store of the backup. */
static int restore(test_cluster_t *test, int id, test_backup_t *backup)
{
    const cake_restore_options_t options = {.size = sizeof options,
                                            .store = test->voting.cluster.members[id].storage,
                                            .registers = disk_open(&backup->registers),
                                            .wal = disk_open(&backup->wal),
                                            .snapshots = disk_open(&backup->snapshots),
                                            .env = cake__host_env(test->voting.cluster.members[1].host)};
    return cake_restore(&options, &backup->outcome);
}

static void start_restored(test_cluster_t *test, int id, test_backup_t *backup)
{
    cake_registers_options_t options = test->voting.options;
    cluster_start(&test->voting.cluster, id);
    options.store = test->voting.cluster.members[id].store;
    assert_int_equal(cake_registers_open(test->voting.cluster.members[id].node, backup->registers.storage, &options,
                                         &test->voting.nodes[id].registers),
                     0);
    assert_int_equal(try_open_groups(test, id, backup->wal.storage, backup->snapshots.storage), 0);
}

static void put_registers(test_cluster_t *test, int first, int end)
{
    char key[16];
    for (int i = first; i < end; i++) {
        snprintf(key, sizeof key, "%d", i);
        assert_int_equal(put_if(&test->voting, 2, key, key, 0, NULL), 0);
    }
}

/* Voter 1 lacks the latest changes, and node 4 has neither votes nor replicas. */
static void a_backup_through_any_node_restores_as_a_working_cluster(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    test_backup_t backup = {0};
    char key[16];
    test_open(&test, 4);
    uint64_t version;
    assert_int_equal(put_if(&test.voting, 2, "0", "0", 0, &version), 0);
    crash_node(&test, 1);
    put_registers(&test, 1, REGISTER_COUNT);
    assert_int_equal(cake_register_del_if(test.voting.nodes[2].registers, "ks", cake_key_str("0"), version), 0);
    restart_node(&test, 1);
    for (int id = 1; id <= 3; id++)
        test.nodes[id].padding_bytes = 5u << 19;
    add_until(&test, 2, 2);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), 0); /* The leader now has an old snapshot. */
    discard(&backup);
    add_until(&test, 2, 5);
    assert_int_equal(add_to(&test, 2, "other"), 1);
    assert_int_equal(put_text(&test.voting.cluster, 1, "doc", "old", CAKE_ALL), 0);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS, &backup), 0);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS, &backup), CAKE_ECONFLICT);
    assert_int_equal(add(&test, 1), 6);

    crash_node(&test, 4);
    for (int attempt = 0; attempt < 2; attempt++)
        assert_int_equal(restore(&test, 4, &backup), 0);
    start_restored(&test, 4, &backup);
    assert_int_equal(add(&test, 4), 6);
    assert_int_equal(add_to(&test, 4, "other"), 2);
    assert_int_equal(put_text(&test.voting.cluster, 4, "doc", "new", CAKE_ALL), 0);
    for (int i = 0; i < REGISTER_COUNT; i++) {
        snprintf(key, sizeof key, "%d", i);
        assert_register(&test.voting, 4, key, i == 0 ? NULL : key);
    }

    wait_ms(&test, 10000); /* The seeds of node 4 lead to the original cluster. */
    assert_text(&test.voting.cluster, 1, "doc", "old");
    assert_int_equal(add(&test, 1), 7);
    assert_int_equal(add(&test, 4), 7);

    crash_node(&test, 4); /* The mark of the restore is gone, so a later copy does not vote. */
    test.options.place = test.voting.options.place = 7;
    start_restored(&test, 4, &backup);
    assert_true(add(&test, 4) < 0);
    assert_true(put_if(&test.voting, 4, "new", "new", 0, NULL) < 0);
    test_close(&test);
    discard(&backup);
}

static void append_name(const char *name, void *names)
{
    snprintf((char *)names + strlen(names), 32, "%s;", name);
}

static void assert_omitted(test_backup_t *backup, const char *expected)
{
    char names[128] = "";
    cake__copied_groups_t groups = {.registers = disk_open(&backup->registers),
                                    .snapshots = disk_open(&backup->snapshots),
                                    .on_omitted = append_name,
                                    .arg = names};
    assert_int_equal(cake__find_omitted_groups(&groups), 0);
    assert_string_equal(names, expected);
}

static void the_registers_name_the_groups_that_a_backup_omits(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    test_backup_t backup = {0};
    test_open(&test, 4);
    assert_int_equal(add_to(&test, 1, "early"), 1);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), 0);
    assert_int_equal(add_to(&test, 1, "late"), 1);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS, &backup), 0);
    assert_omitted(&backup, "late;");
    discard(&backup);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS, &backup), 0);
    assert_omitted(&backup, "");
    test_close(&test);
    discard(&backup);
}

/* The group "g" loses its majority, and the only replica of the group "single" survives. */
static void the_backup_of_a_server_omits_a_group_without_a_leader(void **state)
{
    const cake_group_options_t one_replica = {.size = sizeof one_replica, .replicas = 1};
    test_cluster_t test = {.voting.options.is_manual = true};
    test_backup_t backup = {0};
    cake_group_t *single;
    test_open(&test, 4);
    assert_int_equal(cake_group_open(test.nodes[1].groups, "single", "tally", &one_replica, &single), 0);
    assert_int_equal(cake_group_submit(single, "add", 3, NULL), 0);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS, &backup), 0);
    for (int id = 1; id <= 3; id++) {
        if (stats_on(&test, id).replicas == 1) /* The node has only a replica of "g". */
            crash_node(&test, id);
    }
    wait_ms(&test, 30000);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(backup.outcome.message, "\"g\", because it has no leader"));
    disk_lose(&backup.wal);
    disk_lose(&backup.snapshots);

    backup.may_omit = true;
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), 0);
    assert_omitted(&backup, "g;");
    crash_node(&test, 4);
    assert_int_equal(restore(&test, 4, &backup), 0);
    start_restored(&test, 4, &backup);
    assert_int_equal(add_to(&test, 4, "single"), 2);
    test_close(&test);
    discard(&backup);
}

static void a_restore_refuses_a_backup_without_the_consistent_databases(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    test_backup_t backup = {0};
    test_open(&test, 4);
    assert_int_equal(add_to(&test, 1, CAKE__DATABASE_GROUP), 1);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS, &backup), 0);
    crash_node(&test, 4);
    assert_int_equal(restore(&test, 4, &backup), CAKE_ENOTFOUND);
    assert_non_null(strstr(backup.outcome.message, "lacks the consistent Redis databases"));

    crash_node(&test, 3); /* The files of a replica have no snapshot yet, but the log has the group. */
    cake_restore_options_t files = {.size = sizeof files,
                                    .registers = test.voting.nodes[3].storage,
                                    .wal = test.nodes[3].snapshots.storage,
                                    .snapshots = test.nodes[3].wal.storage,
                                    .env = cake__host_env(test.voting.cluster.members[1].host)};
    assert_int_equal(cake_restore(&files, NULL), CAKE_ECONFLICT);
    files.wal = test.nodes[3].wal.storage;
    files.snapshots = test.nodes[3].snapshots.storage;
    files.store = backup.wal.storage;
    assert_int_equal(cake_restore(&files, NULL), CAKE_ENOTFOUND);
    files.store = test.voting.cluster.members[3].storage;
    assert_int_equal(cake_restore(&files, NULL), 0);
    restart_node(&test, 3);
    assert_int_equal(add_to(&test, 3, CAKE__DATABASE_GROUP), 2);
    test_close(&test);
    discard(&backup);
}

static int reject_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    return CAKE_EIO;
}

/* A node that crashes before its first write draws another storage ID at its next start, so no peer may learn the
 * first ID. */
static void restored_registers_open_only_after_storing_their_voter(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    test_backup_t backup = {0};
    cake_registers_t *registers;
    test_open(&test, 4);
    assert_int_equal(put_if(&test.voting, 2, "lock", "held", 0, NULL), 0);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS, &backup), 0);
    crash_node(&test, 4);
    assert_int_equal(restore(&test, 4, &backup), 0);
    cluster_start(&test.voting.cluster, 4);
    const cake_storage_ops_t working = backup.registers.refusing.ops;
    backup.registers.refusing.ops.write = reject_write;
    assert_int_equal(
        cake_registers_open(test.voting.cluster.members[4].node, backup.registers.storage, NULL, &registers), CAKE_EIO);
    backup.registers.refusing.ops = working;
    crash_node(&test, 4);
    start_restored(&test, 4, &backup);
    assert_register(&test.voting, 4, "lock", "held");
    test_close(&test);
    discard(&backup);
}

/* The set of voters implies only the first UUID of a cluster. */
static void a_backup_of_a_restored_cluster_can_rejoin_it(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    test_backup_t first = {0}, second = {0};
    test_open(&test, 4);
    assert_int_equal(put_if(&test.voting, 2, "lock", "held", 0, NULL), 0);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS, &first), 0);
    crash_node(&test, 4);
    assert_int_equal(restore(&test, 4, &first), 0);
    start_restored(&test, 4, &first);
    assert_int_equal(add(&test, 4), 1);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_REGISTERS | CAKE_BACKUP_GROUPS, &second), 0);
    crash_node(&test, 4);
    start_restored(&test, 4, &second);
    test_close(&test);
    discard(&first);
    discard(&second);
}

/* Version 0.3.0 stores no UUID. Its cluster has no client writes to registers here, so it would adopt a stranger. */
static void a_backup_without_a_uuid_still_names_its_original(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    const cake_meta_write_t erasure = {.name = cake__slice_str(CAKE__CLUSTER_META)};
    cake__conflict_t conflict;
    voting_open(&test.voting, 3);
    wait_ms(&test, 3000);
    crash_node(&test, 3);
    const cake_restore_options_t files = {.size = sizeof files,
                                          .store = test.voting.cluster.members[3].storage,
                                          .registers = test.voting.nodes[3].storage,
                                          .env = cake__host_env(test.voting.cluster.members[1].host)};
    assert_int_equal(files.store->ops->write(files.store, &(cake_batch_t){.metas = &erasure, .meta_count = 1}), 0);
    assert_int_equal(cake_restore(&files, NULL), 0);
    restart(&test.voting, 3);
    assert_int_equal(put_text(&test.voting.cluster, 3, "doc", "trial", CAKE_NONE), 0);
    wait_ms(&test, 20000);
    assert_text(&test.voting.cluster, 1, "doc", NULL);
    assert_true(cake__identity_conflict(test.voting.cluster.members[1].node, &conflict));
    assert_int_equal(conflict.verdict, CAKE__MEET_RESTORED);
    test_close(&test);
}

static void a_backup_fails_instead_of_lacking_acknowledged_writes(void **state)
{
    test_cluster_t test = {0};
    test_backup_t backup = {.is_canceled = true};
    test_open(&test, 3);
    assert_int_equal(cake_backup(test.voting.cluster.members[1].node, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(back_up(&test, 1, 0, &backup), CAKE_EUNAVAILABLE);
    assert_int_equal(back_up(&test, 1, CAKE_BACKUP_REGISTERS, &backup), CAKE_ECANCELED);
    assert_int_equal(back_up(&test, 1, CAKE_BACKUP_GROUPS, &backup), CAKE_ECANCELED);
    backup.is_canceled = false;
    crash_node(&test, 2);
    crash_node(&test, 3);
    assert_int_equal(back_up(&test, 1, CAKE_BACKUP_GROUPS, &backup), CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(backup.outcome.message, "\"g\""));
    assert_int_equal(back_up(&test, 1, CAKE_BACKUP_REGISTERS, &backup), CAKE_ENOTENOUGHNODES);
    test_close(&test);
    discard(&backup);
}

/* Node 4 learns of the group only from the nodes that have its replicas. */
static void a_backup_fails_while_a_live_node_is_opening_its_groups(void **state)
{
    test_cluster_t test = {0};
    test_backup_t backup = {0};
    test_open(&test, 3);
    add_until(&test, 1, 2);
    cluster_add(&test.voting.cluster);
    cluster_start(&test.voting.cluster, 4);
    for (int id = 1; id <= 3; id++) {
        crash_node(&test, id);
        restart(&test.voting, id);
        assert_int_equal(cake_node_publish(test.voting.cluster.members[id].node, CAKE_GROUPS_PUBLISHED, "", 1), 0);
    }
    wait_ms(&test, 5000);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(backup.outcome.message, "does not report its replicas"));
    for (int id = 1; id <= 3; id++)
        open_groups(&test, id);
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), 0);
    discard(&backup);
    crash_node(&test, 3); /* The backup outlasts the time for which a crashed node seems alive. */
    assert_int_equal(back_up(&test, 4, CAKE_BACKUP_GROUPS, &backup), 0);
    assert_non_null(backup.snapshots.storage);
    test_close(&test);
    discard(&backup);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_backup_through_any_node_restores_as_a_working_cluster),
        cmocka_unit_test(the_registers_name_the_groups_that_a_backup_omits),
        cmocka_unit_test(the_backup_of_a_server_omits_a_group_without_a_leader),
        cmocka_unit_test(a_restore_refuses_a_backup_without_the_consistent_databases),
        cmocka_unit_test(restored_registers_open_only_after_storing_their_voter),
        cmocka_unit_test(a_backup_of_a_restored_cluster_can_rejoin_it),
        cmocka_unit_test(a_backup_without_a_uuid_still_names_its_original),
        cmocka_unit_test(a_backup_fails_instead_of_lacking_acknowledged_writes),
        cmocka_unit_test(a_backup_fails_while_a_live_node_is_opening_its_groups),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
