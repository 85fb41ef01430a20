/* These tests run one real node. bindings/python/tests/interchange_test.py exchanges its files with the server. */
#include "datadir/for_server.h"
#include "datadir/scratch_test.h"
#include "node/node.h"
#include "store/found.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>
#include <datacake/instance.h>
#include <datacake/segments.h>
#include <datacake/sqlite.h>

static int try_to_open(const char *path, uint16_t id, const char *cluster, const char *storage, cake_instance_t **out)
{
    const cake_node_config_t node = {
        .size = sizeof node, .node_id = id, .cluster_id = cluster, .listen_addr = "127.0.0.1:0"};
    const cake_groups_options_t groups = CAKE_GROUPS_OPTIONS_INIT;
    const cake_instance_options_t options = {.size = sizeof options,
                                             .path = path,
                                             .storage = storage,
                                             .node = &node,
                                             .groups = &groups,
                                             .consistent_dbs = 1u << 3};
    return cake_instance_open(&options, out, NULL);
}

static cake_instance_t *open_ready(const char *path)
{
    cake_instance_t *instance;
    assert_int_equal(try_to_open(path, 7, "shop", "lmdb", &instance), 0);
    assert_int_equal(cake_store_wait_for(instance->store, NULL, 0, 120000), 0);
    return instance;
}

/* Otherwise, a shard service would assume two cores. */
static void the_default_environment_knows_the_number_of_cores(void **state)
{
    cake_instance_t *instance = open_ready("data");
    cake_env_t *env = cake_node_env(instance->node);
    assert_true(env->ops->version >= 9 && env->ops->usable_cores(env) > 0);
    assert_int_equal(cake_instance_close(instance), 0);
}

static void a_directory_belongs_to_one_node(void **state)
{
    cake_instance_t *instance = open_ready("data"), *other;
    assert_non_null(instance->groups);
    assert_int_equal(try_to_open("data", 7, "shop", "lmdb", &other), CAKE_EBUSY);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(try_to_open("data", 8, "shop", "lmdb", &other), CAKE_ECONFLICT);
    assert_int_equal(try_to_open("data", 7, "bank", "lmdb", &other), CAKE_ECONFLICT);
    assert_int_equal(try_to_open("data", 7, "shop", "sqlite", &other), CAKE_ECONFLICT);
    assert_null(other);
    assert_int_equal(cake_instance_close(open_ready("data")), 0);
}

static int count_opening(cake_storage_t **storage, void *count)
{
    ++*(unsigned *)count;
    return cake_memory_open(storage);
}

static void a_damaged_part_is_refused_before_the_store_opens(void **state)
{
    static const char *const files[] = {"0/registers/lane-000.sqlite", "1/wal/lane-000.sqlite"};
    const cake_node_config_t node = {.size = sizeof node, .node_id = 7, .listen_addr = "127.0.0.1:0"};
    const cake_groups_options_t groups = CAKE_GROUPS_OPTIONS_INIT;
    for (size_t i = 0; i < CAKE_COUNT_OF(files); i++) {
        unsigned openings = 0;
        cake_instance_t *instance;
        const cake_instance_options_t options = {.size = sizeof options,
                                                 .path = i == 0 ? "0" : "1",
                                                 .node = &node,
                                                 .groups = &groups,
                                                 .open_store = count_opening,
                                                 .arg = &openings};
        assert_int_equal(cake_instance_open(&options, &instance, NULL), 0);
        assert_int_equal(cake_instance_close(instance), 0);
        FILE *file = fopen(files[i], "w");
        assert_true(file != NULL && fputs("These bytes are not a database.", file) >= 0 && fclose(file) == 0);
        assert_int_equal(cake_instance_open(&options, &instance, NULL), CAKE_ECORRUPT);
        assert_int_equal(openings, 1);
    }
}

static void parts_close_only_in_their_order(void **state)
{
    cake_instance_t *instance = open_ready("data");
    assert_int_equal(cake_node_stop(instance->node), CAKE_EBUSY);
    assert_int_equal(cake_store_close(instance->store), CAKE_EBUSY);
    assert_int_equal(cake_registers_close(instance->registers), CAKE_EBUSY);
    assert_int_equal(cake_store_put(instance->store, "files", cake_key_str("k"), "v", 1, CAKE_NONE), 0);
    assert_int_equal(cake_groups_close(instance->groups), 0);
    assert_int_equal(cake_instance_close(instance), 0);
}

static void bad_settings_create_nothing(void **state)
{
    cake_instance_t *instance;
    assert_int_equal(try_to_open("data", 0, "shop", NULL, &instance), CAKE_EINVAL);
    assert_int_equal(try_to_open("data", 7, "two\nlines", NULL, &instance), CAKE_EINVAL);
    assert_int_equal(try_to_open("data", 7, "shop", "paper", &instance), CAKE_EINVAL);
    assert_int_equal(cake_instance_open(NULL, &instance, NULL), CAKE_EINVAL);
    assert_int_equal(cake_instance_restore("data", NULL, NULL), CAKE_EINVAL);
    assert_false(cake__datadir_has(".", "data"));
}

static void keep_line(void *line, cake_log_level_t level, const char *message)
{
    snprintf(line, 256, "%s", message);
}

static void expect_refusal(cake_node_config_t node, cake_instance_options_t options, int err, const char *words)
{
    char line[256];
    const cake_log_t log = {keep_line, line, CAKE_LOG_ERROR};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_instance_t *instance;
    node.size = sizeof node;
    node.node_id = 7;
    node.listen_addr = node.listen_addr != NULL ? node.listen_addr : "127.0.0.1:0";
    node.log = &log;
    options.size = sizeof options;
    options.node = &node;
    assert_int_equal(cake_instance_open(&options, &instance, &outcome), err);
    assert_null(instance);
    if (strstr(outcome.message, words) == NULL)
        fail_msg("the message lacks '%s': %s", words, outcome.message);
}

static void an_error_names_the_setting_of_the_node(void **state)
{
    cake_instance_t *other = open_ready(NULL);
    const char *const seeds[] = {"127.0.0.1:1", "portless"};
    const cake_tls_config_t missing = {"no.crt", "no.key", "no.ca"},
                            short_key = {.cluster_key = "k", .cluster_key_len = 1};
    const struct {
        cake_node_config_t node;
        int err;
        const char *words;
    } cases[] = {
        {{.listen_addr = "nowhere"}, CAKE_EPARSE, "listen_addr \"nowhere\""},
        {{.listen_addr = "nowhere", .env = cake_node_env(other->node)}, CAKE_EPARSE, "listen_addr \"nowhere\""},
        {{.listen_addr = "0.0.0.0:0"}, CAKE_EINVAL, "listen_addr \"0.0.0.0:0\" is a wildcard"},
        {{.listen_addr = cake_node_address(other->node)}, CAKE_EADDRINUSE, cake_node_address(other->node)},
        {{.public_addr = "shop"}, CAKE_EPARSE, "public_addr \"shop\""},
        {{.seeds = seeds, .seed_count = 2}, CAKE_EPARSE, "seeds[1] \"portless\""},
        {{.seeds = seeds, .seed_count = 65}, CAKE_ETOOBIG, "seed_count is 65"},
        {{.cluster_id = ""}, CAKE_EINVAL, "cluster_id \"\""},
        {{.data_center = "a\tb"}, CAKE_EINVAL, "data_center \"a\tb\""},
        {{.cluster_key_count = 9}, CAKE_EINVAL, "cluster_key_count is 9"},
        {{.tls = &missing},
         CAKE_ENOTFOUND,
         "cannot read no.crt: no such file or directory; cannot use tls with cert_file"},
        {{.tls = &short_key}, CAKE_EINVAL, "cluster_key_len 1"},
        {{.worker_lanes = 65}, CAKE_EINVAL, "worker_lanes must be at most 64, not 65"},
        {{.generation = UINT64_MAX}, CAKE_EINVAL, "generation 18446744073709551615"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++)
        expect_refusal(cases[i].node, (cake_instance_options_t){0}, cases[i].err, cases[i].words);
    assert_int_equal(cake_instance_close(other), 0);
}

static void an_error_names_the_option_of_the_instance(void **state)
{
    const cake_machine_t machine = {.size = sizeof machine, .kind = "idle"}, *const machines[] = {&machine};
    const cake_groups_options_t idle = {.size = sizeof idle, .machines = machines, .machine_count = 1};
    const cake_groups_options_t many = {.size = sizeof many, .machines = machines, .machine_count = 65};
    const struct {
        cake_instance_options_t options;
        const char *words;
    } cases[] = {
        {{.storage = "paper"}, "storage must be sqlite or lmdb, not \"paper\""},
        {{.consistent_dbs = 1u << 16}, "consistent_dbs is 0x10000"},
        {{.store = &(cake_store_options_t){0}}, "options.store has the size 0"},
        {{.registers = &(cake_registers_options_t){0}}, "options.registers has the size 0"},
        {{.groups = &idle}, "machines[0] with the kind \"idle\" must have create"},
        {{.groups = &many}, "machine_count is 65"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++)
        expect_refusal((cake_node_config_t){0}, cases[i].options, CAKE_EINVAL, cases[i].words);
}

static int check_preparation(cake_instance_t *instance, void *result)
{
    assert_true(instance->store != NULL && instance->registers != NULL && instance->node->is_preparing);
    return (*(int *)result)++;
}

static void a_program_prepares_before_the_node_serves_its_peers(void **state)
{
    const cake_node_config_t node = {.size = sizeof node, .node_id = 7, .listen_addr = "127.0.0.1:0"};
    int result = CAKE_EIO;
    const cake_instance_options_t options = {
        .size = sizeof options, .path = "data", .node = &node, .prepare = check_preparation, .arg = &result};
    cake_instance_t *instance;
    expect_refusal(node, options, CAKE_EIO, "the callback prepare has failed");
    result = 0;
    assert_int_equal(cake_instance_open(&options, &instance, NULL), 0);
    assert_true(result == 1 && !instance->node->is_preparing);
    assert_int_equal(cake_instance_close(instance), 0);
}

static void describe_value_limit(const cake_setting_t *setting, void *text)
{
    if (strcmp(setting->name, "max-value-mib") == 0)
        snprintf(text, 32, "%s%s", setting->value, setting->is_stored ? ", stored" : "");
}

static void expect_value_limit(cake_instance_t *instance, const char *expected, int err)
{
    static const char large[(1 << 20) + 1];
    char text[32] = "";
    assert_int_equal(cake_instance_list_settings(instance, describe_value_limit, text), 0);
    assert_string_equal(text, expected);
    assert_int_equal(cake_store_put(instance->store, "files", cake_key_str("k"), large, sizeof large, CAKE_NONE), err);
}

static cake_instance_t *open_voter(const char *path)
{
    const cake_cluster_operation_t wait = {sizeof wait, CAKE_CLUSTER_WAIT};
    cake_instance_t *instance = open_ready(path);
    assert_int_equal(cake_cluster_operate(instance->node, &wait, NULL), 0);
    return instance;
}

static void a_stored_setting_overrides_the_options(void **state)
{
    cake_instance_t *instance = open_voter("data");
    expect_value_limit(instance, "16", 0);
    assert_int_equal(cake_instance_set_setting(instance, "max-value-mib", "1", NULL), 0);
    assert_true(cake__datadir_has("data", CAKE__DATADIR_SETTINGS));
    expect_value_limit(instance, "1, stored", CAKE_ETOOBIG);
    assert_int_equal(cake_instance_set_setting(instance, "max-value-mib", "513", NULL), CAKE_EINVAL);
    assert_int_equal(cake_instance_close(instance), 0);

    instance = open_voter("data");
    expect_value_limit(instance, "1, stored", CAKE_ETOOBIG);
    assert_int_equal(cake_instance_set_setting(instance, "max-value-mib", NULL, NULL), 0);
    expect_value_limit(instance, "16", 0);
    assert_int_equal(cake_instance_close(instance), 0);
}

static int count_copy(cake__settings_copy_t copy, void *count)
{
    ++*(int *)count;
    return 0;
}

static void a_program_keeps_the_key_of_a_server(void **state)
{
    char key[CAKE__SETTINGS_KEY_TEXT];
    int count = 0;
    assert_int_equal(cake_instance_close(open_voter("data")), 0);
    assert_int_equal(cake__settings_file_write("data", (cake__settings_copy_t){1, cake_slice_str("{}")}, "a2V5"), 0);
    cake_instance_t *instance = open_voter("data");
    assert_int_equal(cake_instance_set_setting(instance, "acceptors", "manual", NULL), 0);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(cake__settings_file_read("data", key, count_copy, &count), 0);
    assert_string_equal(key, "a2V5");
    assert_int_equal(count, 1);
}

/* The job is canceled when it has reported a given number of steps. */
static void count_step(const char *message, void *steps_left)
{
    __atomic_sub_fetch((int *)steps_left, 1, __ATOMIC_SEQ_CST);
}

static bool has_no_steps_left(void *steps_left)
{
    return __atomic_load_n((int *)steps_left, __ATOMIC_SEQ_CST) <= 0;
}

static void a_canceled_job_leaves_nothing(void **state)
{
    cake_instance_t *instance = open_ready("data");
    int steps_left = 0, err = CAKE_ECANCELED;
    cake_instance_job_t job = {.size = sizeof job,
                               .backup = "backup",
                               .on_progress = count_step,
                               .is_canceled = has_no_steps_left,
                               .arg = &steps_left};
    for (int steps = 1; err == CAKE_ECANCELED; steps++) {
        assert_false(cake__datadir_has(".", "backup"));
        steps_left = steps;
        err = cake_instance_backup(instance, &job, NULL);
        assert_true(err == CAKE_ECANCELED || steps > 4);
    }
    assert_int_equal(err, 0);
    assert_int_equal(cake_instance_close(instance), 0);
    err = CAKE_ECANCELED;
    for (int steps = 1; err == CAKE_ECANCELED; steps++) {
        assert_false(cake__datadir_has(".", "restored"));
        steps_left = steps;
        err = cake_instance_restore("restored", &job, NULL);
        assert_true(err == CAKE_ECANCELED || steps > 3);
    }
    assert_int_equal(err, 0);
    uint32_t dbs;
    assert_int_equal(cake__datadir_read_consistent("restored", &dbs), 0);
    assert_int_equal(dbs, 1u << 3);
}

static void write_file(const char *path, const char *data, size_t len)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_int_equal(fwrite(data, 1, len, file), len);
    assert_int_equal(fclose(file), 0);
}

static void a_marker_alone_does_not_make_a_draft(void **state)
{
    cake_instance_t *instance = open_ready("data");
    cake_instance_job_t job = {.size = sizeof job, .backup = "mine"};
    assert_true(mkdir("mine", 0700) == 0 && mkdir("mine/snapshots", 0700) == 0);
    write_file("mine/unfinished", "", 0);
    write_file("mine/snapshots/photo", "x", 1);
    write_file("mine/notes", "x", 1);
    assert_int_equal(cake_instance_backup(instance, &job, NULL), CAKE_ECONFLICT);
    assert_true(cake__datadir_has("mine", "snapshots/photo"));
    assert_int_equal(unlink("mine/notes"), 0);
    assert_int_equal(cake_instance_backup(instance, &job, NULL), 0);
    assert_int_equal(cake_instance_close(instance), 0);
}

static void keep_message(const char *message, void *out)
{
    snprintf(out, 256, "%s", message);
}

static void a_late_job_keeps_the_files_of_a_finished_job(void **state)
{
    char message[256];
    cake__draft_t late = {.reporter = {keep_message, message}, .kind = CAKE__DRAFT_IN_PLACE, .to = "."}, first = late;
    assert_int_equal(cake__draft_begin(&first), 0);
    write_file("node", "x", 1);
    assert_true(cake__draft_fits(late.to));
    assert_int_equal(cake__draft_begin(&late), CAKE_EBUSY);
    assert_int_equal(cake__draft_end(&first, 0), 0);
    assert_int_equal(cake__draft_begin(&late), CAKE_ECONFLICT);
    assert_true(cake__datadir_has(".", "node") && !cake__datadir_is_unfinished("."));
}

static void assert_mode_is_kept(cake_instance_t *instance)
{
    uint32_t dbs;
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(unlink("data/consistent"), 0);
    assert_int_equal(cake_instance_close(open_ready("data")), 0);
    assert_int_equal(cake__datadir_read_consistent("data", &dbs), 0);
    assert_int_equal(dbs, 0);
}

static void a_database_with_documents_keeps_its_mode(void **state)
{
    cake_instance_t *instance = open_ready("data");
    assert_int_equal(cake_store_put(instance->store, "redis-3", cake_key_str("k"), "v", 1, CAKE_QUORUM), 0);
    assert_mode_is_kept(instance);
}

static void a_database_with_registers_keeps_its_mode(void **state)
{
    cake_instance_t *instance = open_ready("data");
    const cake_cluster_operation_t wait = {
        .size = sizeof wait, .action = CAKE_CLUSTER_WAIT, .signal = CAKE_SIGNAL_READY, .timeout_ms = 120000};
    assert_int_equal(cake_cluster_operate(instance->node, &wait, NULL), 0);
    assert_int_equal(cake_register_put(instance->registers, "redis-3", cake_key_str("k"), "v", 1, NULL), 0);
    assert_mode_is_kept(instance);
}

static void put(const cake_instance_t *instance, const char *key)
{
    assert_int_equal(cake_store_put(instance->store, "docs", cake_key_str(key), "v", 1, CAKE_QUORUM), 0);
}

static uint64_t count_documents(const char *backup)
{
    char message[256];
    const cake__reporter_t reporter = {keep_message, message, NULL};
    cake__backup_info_t info;
    assert_int_equal(cake__manifest_check(&reporter, backup, "advice", &info), 0);
    return info.documents;
}

static void a_node_keeps_its_directory_when_the_program_moves(void **state)
{
    cake_instance_t *instance;
    cake_instance_job_t inside = {.size = sizeof inside, .backup = "../data/backup"};
    cake_instance_job_t job = {.size = sizeof job, .backup = "backup"};
    assert_int_equal(try_to_open("other/data", 7, "shop", "sqlite", &instance), 0);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(try_to_open("data", 7, "shop", "sqlite", &instance), 0);
    assert_int_equal(cake_store_wait_for(instance->store, NULL, 0, 120000), 0);
    put(instance, "k");
    assert_int_equal(chdir("other"), 0);
    assert_int_equal(cake_instance_backup(instance, &inside, NULL), CAKE_EINVAL);
    assert_int_equal(cake_instance_backup(instance, &job, NULL), 0);
    assert_int_equal(count_documents("backup"), 1);
    assert_int_equal(cake_instance_close(instance), 0);
}

static int open_backend(const char *kind, const char *path, cake_storage_t **storage)
{
    return strcmp(kind, "segments") == 0
               ? cake_segments_open(path, NULL, storage)
               : cake__open_backend((cake__backend_options_t){kind, .lanes = 1}, path, storage);
}

static const char *const backends[] = {"sqlite", "lmdb", "segments"};

static void a_backend_keeps_its_directory_when_the_program_moves(void **state)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(backends); i++) {
        cake_storage_t *storage;
        cake_doc_t *doc;
        cake_write_t row = {.kind = CAKE_WRITE_PUT,
                            .keyspace = cake_slice_str("docs"),
                            .key = cake_slice_str("k"),
                            .value = cake_slice_str("v"),
                            .hlc = 1,
                            .dot = {1, 1}};
        (void)cake_id_of_key(row.key, &row.id);
        assert_int_equal(open_backend(backends[i], "file:data", &storage), 0);
        assert_true(mkdir("next", 0700) == 0 && chdir("next") == 0);
        assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &row, .write_count = 1}), 0);
        assert_int_equal(storage->ops->backup(storage, "copy"), 0);
        cake_storage_close(storage);
        assert_int_equal(open_backend(backends[i], "copy", &storage), 0);
        assert_int_equal(storage->ops->get(storage, row.keyspace, row.key, &doc), 0);
        cake_doc_free(doc);
        cake_storage_close(storage);
    }
}

/* The child keeps its files open until the parent closes the pipe. */
static void a_forked_child_does_not_keep_a_closed_directory_locked(void **state)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(backends); i++) {
        cake_storage_t *storage;
        int ends[2];
        assert_int_equal(pipe(ends), 0);
        assert_int_equal(open_backend(backends[i], backends[i], &storage), 0);
        const pid_t child = fork();
        if (child == 0) {
            close(ends[1]);
            _exit((int)read(ends[0], ends + 1, 1));
        }
        cake_storage_close(storage);
        const int err = open_backend(backends[i], backends[i], &storage);
        close(ends[0]);
        close(ends[1]);
        assert_int_equal(waitpid(child, NULL, 0), child);
        assert_int_equal(err, 0);
        cake_storage_close(storage);
    }
}

/* A link that leads to itself cannot be read, even by root. */
static void an_unreadable_backup_is_neither_missing_nor_damaged(void **state)
{
    cake_instance_job_t job = {.size = sizeof job, .backup = "backup"};
    assert_int_equal(cake_instance_restore("data", &job, NULL), CAKE_ENOTFOUND);
    assert_int_equal(symlink("backup", "backup"), 0);
    assert_int_equal(cake_instance_restore("data", &job, NULL), CAKE_EIO);
    assert_true(unlink("backup") == 0 && mkdir("backup", 0700) == 0);
    write_file("backup/" CAKE__MANIFEST_CHECKSUMS, "x", 1);
    assert_int_equal(cake_instance_restore("data", &job, NULL), CAKE_ECORRUPT);
    assert_int_equal(mkdir("backup/" CAKE__MANIFEST_PYTHON, 0700), 0);
    assert_int_equal(cake_instance_restore("data", &job, NULL), CAKE_EIO);
}

static void a_store_that_is_joining_is_not_copied(void **state)
{
    const cake_meta_write_t metas[] = {{cake_slice_str(CAKE__CLAIM_META), {"\1\1\0\0", 4}},
                                       {cake_slice_str(CAKE_JOINED_META), {NULL, 0}}};
    char message[256];
    const cake__draft_t draft = {.reporter = {keep_message, message}, .from = "data", .path = "copy"};
    cake_instance_t *instance;
    cake_storage_t *storage;
    assert_int_equal(try_to_open("data", 7, "shop", "sqlite", &instance), 0);
    assert_int_equal(cake_instance_close(instance), 0);
    assert_int_equal(cake_sqlite_open("data/store", NULL, &storage), 0);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = metas, .meta_count = 2}), 0);
    cake_storage_close(storage);
    assert_int_equal(mkdir("copy", 0700), 0);
    assert_int_equal(cake__snapshot_copy(&draft, &(cake__backup_info_t){0}), CAKE_EIO);
    assert_non_null(strstr(message, "has not finished joining"));
}

static bool is_always_canceled(void *arg)
{
    return true;
}

static void the_check_of_a_copy_can_be_canceled(void **state)
{
    char message[256];
    const cake__draft_t draft = {.reporter = {keep_message, message, is_always_canceled}, .path = "data"};
    assert_int_equal(cake_instance_close(open_ready("data")), 0);
    assert_int_equal(
        cake__snapshot_finish(&draft, &(cake__datadir_owner_t){7, "shop", "lmdb"}, &(cake__backup_info_t){0}),
        CAKE_ECANCELED);
}

static void warnings_survive_the_manifest(void **state)
{
    char message[256] = "";
    const cake__reporter_t reporter = {keep_message, message, NULL};
    const cake__backup_info_t written = {.node_id = 7,
                                         .created = "2030-01-01T00:00:00Z",
                                         .keyspaces = 2,
                                         .documents = UINT64_C(1) << 40,
                                         .warnings = "\"node\" \\ 2\n\xc3\xa4\t\n"};
    cake__backup_info_t read;
    assert_int_equal(cake__manifest_write(&reporter, ".", &written), 0);
    assert_int_equal(cake__manifest_check(&reporter, ".", "advice", &read), 0);
    assert_string_equal(read.warnings, written.warnings);
    assert_string_equal(read.created, written.created);
    assert_true(read.node_id == 7 && read.keyspaces == 2 && read.documents == written.documents);
}

/* Each byte is replaced in turn, and the file is cut after each byte. */
static void a_damaged_manifest_of_python_is_an_error(void **state)
{
    static const char intact[] =
        "{\"format\": 1, \"node\": {\"id\": 7, \"cluster\": \"shop\", \"storage\": \"lmdb\"}, \"sha256\": {}}";
    cake__datadir_owner_t owner;
    for (size_t at = 0; at < strlen(intact); at++) {
        write_file(CAKE__MANIFEST_PYTHON, intact, at);
        assert_int_equal(cake__manifest_read_owner(".", &owner), CAKE_ECORRUPT);
        for (const char *byte = "2\"}\xff"; *byte != 0; byte++) {
            char damaged[sizeof intact];
            memcpy(damaged, intact, sizeof intact);
            damaged[at] = *byte;
            write_file(CAKE__MANIFEST_PYTHON, damaged, strlen(intact));
            const int err = cake__manifest_read_owner(".", &owner);
            assert_true(err == 0 || err == CAKE_ECORRUPT || err == CAKE_EVERSION);
        }
    }
    write_file(CAKE__MANIFEST_PYTHON, intact, strlen(intact));
    assert_int_equal(cake__manifest_read_owner(".", &owner), 0);
    assert_true(owner.node_id == 7 && strcmp(owner.cluster, "shop") == 0 && strcmp(owner.storage, "lmdb") == 0);
}

/* Returns the time of birth of the new file, or 0 if the file system has no such times. */
static uint64_t replace_born(void)
{
    struct statx born = {0};
    (void)unlink("born");
    write_file("born", "", 0);
    assert_int_equal(statx(AT_FDCWD, "born", 0, STATX_BTIME, &born), 0);
    if ((born.stx_mask & STATX_BTIME) == 0)
        return 0;
    return (uint64_t)born.stx_btime.tv_sec * 1000000000 + born.stx_btime.tv_nsec;
}

static void a_directory_of_python_keeps_its_place(void **state)
{
    cake__place_t place;
    const uint64_t number = replace_born();
    for (int start = 0; start < 2; start++) {
        assert_int_equal(cake__place_find(".", &place), 0);
        assert_int_equal(place.number, number);
    }
    assert_int_equal(unlink("born"), 0); /* The file "place" has the number too. */
    assert_int_equal(cake__place_find(".", &place), 0);
    assert_int_equal(place.number, number);
    write_file("place", "damaged", 7);
    assert_int_equal(cake__place_find(".", &place), 0);
    assert_int_not_equal(place.number, number);
}

static void a_copy_of_python_is_detected_when_it_is_unpacked_over_the_directory(void **state)
{
    cake__place_t original, copy;
    const uint64_t born_ns = replace_born();
    if (born_ns == 0)
        skip();
    assert_int_equal(cake__place_find(".", &original), 0);
    while (replace_born() == born_ns)
        continue; /* The clock of the file system is coarse. */
    assert_int_equal(cake__place_find(".", &copy), 0);
    assert_int_not_equal(copy.number, original.number);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_SCRATCH(the_default_environment_knows_the_number_of_cores),
        IN_SCRATCH(a_directory_belongs_to_one_node),
        IN_SCRATCH(parts_close_only_in_their_order),
        IN_SCRATCH(a_damaged_part_is_refused_before_the_store_opens),
        IN_SCRATCH(bad_settings_create_nothing),
        IN_SCRATCH(an_error_names_the_setting_of_the_node),
        IN_SCRATCH(an_error_names_the_option_of_the_instance),
        IN_SCRATCH(a_program_prepares_before_the_node_serves_its_peers),
        IN_SCRATCH(a_stored_setting_overrides_the_options),
        IN_SCRATCH(a_program_keeps_the_key_of_a_server),
        IN_SCRATCH(a_canceled_job_leaves_nothing),
        IN_SCRATCH(a_marker_alone_does_not_make_a_draft),
        IN_SCRATCH(a_late_job_keeps_the_files_of_a_finished_job),
        IN_SCRATCH(a_database_with_documents_keeps_its_mode),
        IN_SCRATCH(a_database_with_registers_keeps_its_mode),
        IN_SCRATCH(a_node_keeps_its_directory_when_the_program_moves),
        IN_SCRATCH(a_backend_keeps_its_directory_when_the_program_moves),
        IN_SCRATCH(a_forked_child_does_not_keep_a_closed_directory_locked),
        IN_SCRATCH(an_unreadable_backup_is_neither_missing_nor_damaged),
        IN_SCRATCH(a_store_that_is_joining_is_not_copied),
        IN_SCRATCH(the_check_of_a_copy_can_be_canceled),
        IN_SCRATCH(warnings_survive_the_manifest),
        IN_SCRATCH(a_damaged_manifest_of_python_is_an_error),
        IN_SCRATCH(a_directory_of_python_keeps_its_place),
        IN_SCRATCH(a_copy_of_python_is_detected_when_it_is_unpacked_over_the_directory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
