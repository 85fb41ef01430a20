/* failure.c turns the error codes of the library into error replies. */
#include "node/identity.h"
#include "resp/session/context.h"

static const char *code_of(int err)
{
    switch (err) {
    case CAKE_ENOMEM:
        return "OOM";
    case CAKE_EBUSY:
        return "TRYAGAIN";
    case CAKE_ENOSPC:
    case CAKE_EIO:
    case CAKE_EDRIFT:
        return "MISCONF";
    case CAKE_ENOTJOINED:
        return "LOADING";
    case CAKE_ENOTENOUGHNODES:
        return "NOREPLICAS";
    case CAKE_ECONSISTENCY:
    case CAKE_ECLOSED:
        return "UNCERTAIN";
    case CAKE_EDUPLICATE:
        return "READONLY";
    default:
        return "ERR";
    }
}

void cake__reply_failure(const cake__reply_t *reply, int err, const char *problem)
{
    if (problem == NULL && err == CAKE_EDUPLICATE)
        problem = "another process has this node's id";
    cake__reply_error(reply, "%s %s", code_of(err), problem != NULL ? problem : cake_strerror(err));
}

/* A step may run on another thread, which cannot read the details of the conflict. */
void cake__reply_node_failure(const cake__resp_context_t *context, const cake__reply_t *reply, int err,
                              const char *problem)
{
    if ((err == CAKE_EUNAVAILABLE || err == CAKE_EDUPLICATE) && cake__identity_is_stopped(context->store->node))
        cake__reply_error(reply, "MISCONF this node has stopped serving, because datacake recover has continued "
                                 "without it or two clusters have met; run datacake doctor");
    else
        cake__reply_failure(reply, err, problem);
}
