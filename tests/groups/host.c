/* This program joins a cluster, creates the named groups, and hosts replicas until its standard input closes.
 *
 * The input line "+NAME" submits a command to that group, and "?NAME" prints the number of the group's commands. */
#include "host.h"

static void on_submitted(int err, cake_slice_t result, void *arg)
{
}

static void print_count(cake_group_t *group)
{
    cake_doc_t *result;
    uint64_t count;
    host_check(cake_group_query(group, "", 0, &result), "query a group");
    memcpy(&count, cake_doc_value(result).data, sizeof count);
    cake_doc_free(result);
    printf("%llu\n", (unsigned long long)count);
    fflush(stdout);
}

int main(int argc, char **argv)
{
    static const char command[1000] = {0}; /* A few of these commands are enough for a snapshot. */
    static host_t host;
    char line[CAKE_GROUP_NAME_MAX + 3];
    if (argc < 5) {
        fprintf(stderr, "usage: groups-host NODE_ID CLUSTER_ID SEED DIRECTORY [GROUP...]\n");
        return 2;
    }
    host_start(&host, (uint16_t)strtoul(argv[1], NULL, 10), argv[2], argv[3], argv[4]);
    for (int i = 5; i < argc; i++)
        host_check(cake_group_submit_async(host_group(&host, argv[i]), "", 0, on_submitted, NULL), "create a group");
    while (fgets(line, sizeof line, stdin) != NULL) {
        line[strcspn(line, "\n")] = 0;
        if (line[0] == '+')
            host_check(cake_group_submit(host_group(&host, line + 1), command, sizeof command, NULL), "submit");
        else if (line[0] == '?')
            print_count(host_group(&host, line + 1));
    }
    host_check(cake_node_stop(host.node), "stop the node");
    return 0;
}
