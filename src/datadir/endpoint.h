/* endpoint.h gives libdatacake-http (apps/datacake/endpoint) the private parts of an instance. */
#ifndef CAKE_DATADIR_ENDPOINT_H
#define CAKE_DATADIR_ENDPOINT_H

#include "datadir/instance.h"

/* This struct describes how a node was started. The pointers are valid until the node stops. */
typedef struct cake__node_setup {
    const cake_log_t *log;
    char listen_address[CAKE_ADDR_TEXT_MAX];
    unsigned seeds, other_seeds; /* The second member omits the node's own address. Neither counts a seed twice. */
    bool has_cluster_key;
    const char *cert_file, *ca_file; /* The paths are NULL unless the node has certificates. */
} cake__node_setup_t;

CAKE_API cake__node_setup_t cake__instance_describe(const cake__instance_t *instance);

/* Works like cake_instance_backup, but job->backup is the staging directory of the instance (datadir.h). The caller
 * removes that directory, also after an error. */
CAKE_API int cake__instance_stage_backup(const cake__instance_t *instance, cake_instance_job_t *job,
                                         cake_cluster_outcome_t *outcome);

#endif
