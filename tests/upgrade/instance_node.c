/* This program runs a node with cake_instance_open. It is built against a released version, and runs on the libraries
 * of either version.
 *
 * Usage: instance-node DIRECTORY STORAGE CLUSTER ADDRESS SEED MARK [EARLIER_MARK...]
 *
 * The node has the ID 1, and SEED may be empty. Each mark is a number. The program checks the document and the register
 * of each earlier mark, and that the last of those marks is the stored value of a setting. It then writes MARK. */
#include <datacake/instance.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SETTING     "replace-after"
#define PATIENCE_MS 120000

enum { DIRECTORY = 1, STORAGE, CLUSTER, ADDRESS, SEED, MARK, EARLIER_MARKS };

static cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;

static void check(int err, const char *action)
{
    if (err == 0)
        return;
    fprintf(stderr, "cannot %s: %s (%s)\n", action, cake_strerror(err), outcome.message);
    exit(1);
}

static void check_value(cake_doc_t *doc, const char *mark)
{
    check(strcmp((const char *)cake_doc_value(doc).data, mark) == 0 ? 0 : CAKE_ECORRUPT, "find the value of a mark");
    cake_doc_free(doc);
}

/* Clears the expected value in *arg if the setting has that value. */
static void match_setting(const cake_setting_t *setting, void *arg)
{
    const char **expected = arg;
    if (*expected != NULL && setting->is_stored && strcmp(setting->name, SETTING) == 0 &&
        strcmp(setting->value, *expected) == 0)
        *expected = NULL;
}

static cake_instance_t *open_node(char **argv)
{
    const char *seed = argv[SEED];
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.node_id = 1;
    config.cluster_id = argv[CLUSTER];
    config.listen_addr = argv[ADDRESS];
    config.seeds = &seed;
    config.seed_count = seed[0] != 0;
    cake_instance_options_t options = CAKE_INSTANCE_OPTIONS_INIT;
    options.path = argv[DIRECTORY];
    options.storage = argv[STORAGE];
    options.node = &config;
    cake_instance_t *instance;
    check(cake_instance_open(&options, &instance, &outcome), "open the node");
    cake_cluster_operation_t wait = CAKE_CLUSTER_OPERATION_INIT;
    wait.action = CAKE_CLUSTER_WAIT;
    wait.timeout_ms = PATIENCE_MS;
    check(cake_cluster_operate(instance->node, &wait, &outcome), "wait until the node is ready");
    return instance;
}

int main(int argc, char **argv)
{
    check(argc > MARK ? 0 : CAKE_EINVAL, "read the arguments");
    cake_instance_t *instance = open_node(argv);
    for (int i = EARLIER_MARKS; i < argc; i++) {
        cake_doc_t *doc;
        check(cake_store_get(instance->store, "marks", cake_key_str(argv[i]), &doc), "read a document");
        check_value(doc, argv[i]);
        check(cake_register_get(instance->registers, "marks", cake_key_str(argv[i]), &doc), "read a register");
        check_value(doc, argv[i]);
    }
    const char *expected = argc > EARLIER_MARKS ? argv[argc - 1] : NULL;
    check(cake_instance_list_settings(instance, match_setting, &expected), "list the settings");
    check(expected == NULL ? 0 : CAKE_ENOTFOUND, "find the stored setting");

    const char *mark = argv[MARK];
    const cake_key_t key = cake_key_str(mark);
    check(cake_store_put(instance->store, "marks", key, mark, strlen(mark), CAKE_ALL), "write a document");
    check(cake_register_put(instance->registers, "marks", key, mark, strlen(mark), NULL), "write a register");
    check(cake_instance_set_setting(instance, SETTING, mark, &outcome), "change the setting");
    check(cake_instance_close(instance), "close the node");
    return 0;
}
