/* A node with a data directory, whose cluster is configured, backed up and restored:
 * cc instance.c $(pkg-config --cflags --libs datacake-instance) */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* This macro declares nftw. */
#endif
#include <datacake/instance.h>
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;

static void check(int err, const char *action)
{
    if (err == 0)
        return;
    fprintf(stderr, "cannot %s: %s\n", action, outcome.message[0] != 0 ? outcome.message : cake_strerror(err));
    exit(1);
}

static cake_instance_t *open_node(const char *path, uint16_t node_id, const char *cluster_id, const char *storage)
{
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = node_id;
    config.cluster_id = cluster_id;
    config.listen_addr = "127.0.0.1:0";
    cake_instance_options_t options = CAKE_INSTANCE_OPTIONS_INIT;
    options.path = path;
    options.storage = storage;
    options.node = &config;
    cake_instance_t *instance;
    check(cake_instance_open(&options, &instance, &outcome), "open the node");
    check(cake_store_wait_for(instance->store, NULL, 0, 60000), "wait for the store");
    return instance;
}

static void print_step(const char *message, void *arg)
{
    printf("%s\n", message);
}

static void print_setting(const cake_setting_t *setting, void *arg)
{
    printf("%s is %s%s\n", setting->name, setting->value, setting->is_stored ? " in the whole cluster" : "");
}

static int remove_entry(const char *path, const struct stat *status, int kind, struct FTW *position)
{
    return remove(path);
}

int main(void)
{
    char scratch[] = "/tmp/datacake-instance-XXXXXX";
    check(mkdtemp(scratch) != NULL && chdir(scratch) == 0 ? 0 : CAKE_EIO, "create a directory");

    cake_instance_t *instance = open_node("data", 1, "shop", "sqlite");
    check(cake_store_put(instance->store, "orders", cake_key_str("1"), "cake", 4, CAKE_QUORUM), "write");
    check(cake_instance_set_setting(instance, "max-value-mib", "32", &outcome), "change a setting");
    check(cake_instance_list_settings(instance, print_setting, NULL), "list the settings");
    cake_instance_job_t job = CAKE_INSTANCE_JOB_INIT;
    job.backup = "monday";
    job.on_progress = print_step;
    check(cake_instance_backup(instance, &job, &outcome), "back up the cluster");
    check(cake_instance_close(instance), "close the node");

    check(cake_instance_restore("restored", &job, &outcome), "restore the backup");
    instance = open_node("restored", job.node_id, job.cluster_id, job.storage);
    check(cake_instance_restore_shards(instance, &job, &outcome), "load the sharded keyspaces");
    cake_doc_t *doc;
    check(cake_store_get(instance->store, "orders", cake_key_str("1"), &doc), "read");
    printf("the restored cluster has the order: %s\n", (const char *)cake_doc_value(doc).data);
    cake_doc_free(doc);
    check(cake_instance_close(instance), "close the node");
    return nftw(scratch, remove_entry, 8, FTW_DEPTH | FTW_PHYS) != 0;
}
