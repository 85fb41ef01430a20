/* This program joins a cluster, creates the named groups, and hosts replicas until its standard input closes. */
#include "host.h"

static void on_submitted(int err, cake_slice_t result, void *arg)
{
}

int main(int argc, char **argv)
{
    static host_t host;
    if (argc < 5) {
        fprintf(stderr, "usage: groups-host NODE_ID CLUSTER_ID SEED PATH_PREFIX [GROUP...]\n");
        return 2;
    }
    host_start(&host, (uint16_t)strtoul(argv[1], NULL, 10), argv[2], argv[3], argv[4]);
    for (int i = 5; i < argc; i++)
        host_check(cake_group_submit_async(host_group(&host, argv[i]), "", 0, on_submitted, NULL), "create a group");
    WAIT_UNTIL(getchar() == EOF);
    host_check(cake_node_stop(host.node), "stop the node");
    return 0;
}
