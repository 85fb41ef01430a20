/* endpoint.c implements endpoint.h. */
#include "datadir/endpoint.h"

#include "node/node.h"

#include <errno.h>
#include <sys/stat.h>

static bool is_repeated_seed(const cake_node_t *node, size_t index)
{
    for (size_t i = 0; i < index; i++) {
        if (strcmp(node->seeds[i].text, node->seeds[index].text) == 0)
            return true;
    }
    return false;
}

/* These members of the node do not change after its start, so any thread may read them. */
cake__node_setup_t cake__instance_describe(const cake__instance_t *instance)
{
    const cake_node_t *node = instance->parts.node;
    cake__node_setup_t setup = {
        .log = node->log, .has_cluster_key = node->is_sealed, .cert_file = node->cert_file, .ca_file = node->ca_file};
    cake_addr_format(&node->listen_addr, setup.listen_address);
    for (size_t i = 0; i < node->seed_count; i++) {
        if (is_repeated_seed(node, i))
            continue;
        setup.seeds++;
        setup.other_seeds += strcmp(node->seeds[i].text, node->address) != 0;
    }
    return setup;
}

/* cake_instance_backup refuses a target within the data directory. The only file that it reads there is the list of
 * the consistent databases, so the backup runs on a view of the instance whose directory has a copy of that list. */
int cake__instance_stage_backup(const cake__instance_t *instance, cake_instance_job_t *job,
                                cake_cluster_outcome_t *outcome)
{
    cake__instance_t view = {.parts = instance->parts,
                             .custom_store = instance->custom_store,
                             .has_directory = true,
                             .directory = instance->directory,
                             .log = instance->log};
    char *dir = view.directory.path;
    uint32_t dbs = 0;
    if (snprintf(dir, sizeof view.directory.path, "%s" CAKE__DATADIR_PARTS_SUFFIX, job->backup) >=
        (int)sizeof view.directory.path)
        return cake__outcome_say(outcome, CAKE_EIO, "the path of the staging directory is too long");
    if (mkdir(dir, 0700) != 0)
        return cake__outcome_say(outcome, CAKE_EIO, "cannot create %s: %s", dir, strerror(errno));
    int err = cake__datadir_read_consistent(instance->directory.path, &dbs);
    if (err == 0 && dbs != 0)
        err = cake__datadir_write_consistent(dir, dbs);
    return err == 0 ? cake_instance_backup(&view.parts, job, outcome)
                    : cake__outcome_say(outcome, err, "cannot copy %s/" CAKE__DATADIR_CONSISTENT ": %s",
                                        instance->directory.path, cake_strerror(err));
}
