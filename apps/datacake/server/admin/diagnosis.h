/* admin/diagnosis.h serves GET /diagnosis, which checks the whole cluster.
 *
 * Every open web UI polls the route. Requests therefore share a diagnosis that is in progress or less than a second
 * old, and the load on the cluster does not depend on the number of clients. */
#ifndef DATACAKE_APP_SERVER_ADMIN_DIAGNOSIS_H
#define DATACAKE_APP_SERVER_ADMIN_DIAGNOSIS_H

#include "server/http/request.h"

/* A server has one such struct, which starts as zeros. The lock of the HTTP server protects the mutable members. */
typedef struct diagnosis {
    /* This is the result of configuration_describe. The lock of the node's settings protects it. */
    json_t *configuration;
    /* This is the body of the latest response. It is empty if the latest diagnosis has failed. */
    text_t latest;
    /* The latest response may be reused until this monotonic time. */
    uint64_t reusable_until_ms;
    /* These requests wait for the diagnosis that is in progress. They are linked through their member `own`. */
    request_t *waiting;
    /* The node's report shows whether it runs a conversion, so that no other node starts one. No lock is needed. */
    atomic_bool is_converting;
} diagnosis_t;

httpd_next_t diagnosis_get(request_t *request);

/* Frees the members, after the HTTP server has stopped. */
void diagnosis_free(diagnosis_t *diagnosis);

#endif
