/* extensions.c: extensions are added while the node runs, and stopped one after another in reverse order. */
#include "node/identity_state.h"

#define OWN_PREFIX "datacake."

static void free_extension(cake__node_extension_t *entry)
{
    cake__list_remove(&entry->link);
    cake__free(entry->node->alloc, entry->name);
    cake__free(entry->node->alloc, entry);
}

static cake__node_extension_t *find_extension(cake_node_t *node, const char *name)
{
    CAKE_LIST_FOR_EACH(link, &node->extensions)
    {
        cake__node_extension_t *entry = CAKE_CONTAINER_OF(link, cake__node_extension_t, link);
        if (strcmp(entry->name, name) == 0)
            return entry;
    }
    return NULL;
}

void *cake__node_extension_arg(cake_node_t *node, const char *name)
{
    const cake__node_extension_t *entry = find_extension(node, name);
    return entry == NULL || entry->is_stopping ? NULL : entry->arg;
}

void cake__node_extension_use(cake_node_t *node, const char *name, const char *used)
{
    cake__node_extension_t *entry = find_extension(node, name);
    CAKE_ASSERT(entry != NULL && entry->used[1] == NULL);
    entry->used[entry->used[0] != NULL] = used;
}

static const char *find_user(cake_node_t *node, const char *name)
{
    CAKE_LIST_FOR_EACH(link, &node->extensions)
    {
        const cake__node_extension_t *entry = CAKE_CONTAINER_OF(link, cake__node_extension_t, link);
        for (size_t i = 0; i < CAKE_COUNT_OF(entry->used); i++) {
            if (entry->used[i] != NULL && strcmp(entry->used[i], name) == 0)
                return entry->name;
        }
    }
    return NULL;
}

/* An extension has stopped. If the node is stopping, the next one is asked to stop only now. */
static void on_stopped(void *arg)
{
    cake__node_extension_t *entry = arg;
    cake_node_t *node = entry->node;
    cake_event_fn removed = entry->removed;
    void *removed_arg = entry->removed_arg;
    cake__identity_on_extension(node, entry->name, false);
    free_extension(entry);
    if (removed != NULL)
        removed(removed_arg);
    if (node->state == CAKE__NODE_STOPPING_EXTENSIONS)
        cake__extensions_stop(node);
}

static void call_stop(void *arg)
{
    cake__node_extension_t *entry = arg;
    entry->extension.stop(entry->node, entry->arg, on_stopped, entry);
}

/* Not now: what has led here may be one of its own callbacks, such as that of the last write of a handler. */
static void stop_extension(cake__node_extension_t *entry)
{
    if (entry->is_stopping)
        return;
    entry->is_stopping = true;
    entry->stop = CAKE_DEFERRED_INIT(call_stop, entry);
    entry->node->env->ops->defer(entry->node->env, &entry->stop);
}

void cake__extensions_stop(cake_node_t *node)
{
    CAKE_ASSERT(node->state == CAKE__NODE_STOPPING_EXTENSIONS);
    if (cake__list_is_empty(&node->extensions)) {
        cake__extensions_stopped(node);
        return;
    }
    stop_extension(CAKE_CONTAINER_OF(node->extensions.prev, cake__node_extension_t, link));
}

/* The library's own are never stopped early: handlers may use them until they have answered. One that is
 * stopping already may be waiting for these, or for the handlers, so it does not hold up the next. */
void cake__extensions_hurry(cake_node_t *node)
{
    for (cake__list_t *link = node->extensions.prev; link != &node->extensions; link = link->prev) {
        cake__node_extension_t *entry = CAKE_CONTAINER_OF(link, cake__node_extension_t, link);
        if (!entry->is_stopping && strncmp(entry->name, OWN_PREFIX, strlen(OWN_PREFIX)) != 0) {
            stop_extension(entry);
            return;
        }
    }
}

typedef struct {
    cake_node_t *node;
    const cake_extension_t *extension;
    const char *name;
    void *arg;
    cake_gate_t gate;
} extension_request_t;

static int add_extension(void *arg)
{
    extension_request_t *request = arg;
    cake_node_t *node = request->node;
    if (cake__node_is_stopping(node))
        return CAKE_ECLOSED;
    if (find_extension(node, request->extension->name) != NULL)
        return CAKE_EDUPLICATE;
    cake__node_extension_t *entry = cake__calloc(node->alloc, 1, sizeof *entry);
    if (entry == NULL)
        return CAKE_ENOMEM;
    *entry = (cake__node_extension_t){.node = node, .extension = *request->extension, .arg = request->arg};
    cake__list_init(&entry->link);
    entry->name = cake__strdup(node->alloc, request->extension->name);
    if (entry->name == NULL) {
        free_extension(entry);
        return CAKE_ENOMEM;
    }
    cake__list_push_back(&node->extensions, &entry->link);
    bool was_extending = node->is_extending; /* an extension may add another one */
    node->is_extending = true;
    int err = entry->extension.init(node, entry->arg);
    node->is_extending = was_extending;
    cake__identity_on_extension(node, entry->name, err == 0);
    if (err != 0)
        free_extension(entry);
    return err;
}

int cake_node_add_extension(cake_node_t *node, const cake_extension_t *extension, void *arg)
{
    if (node == NULL || extension == NULL || extension->name == NULL || extension->init == NULL ||
        extension->stop == NULL || !cake__is_name(cake__slice_str(extension->name), CAKE__NODE_NAME_MAX))
        return CAKE_EINVAL;
    extension_request_t request = {.node = node, .extension = extension, .arg = arg};
    return cake__node_call(node, add_extension, &request);
}

static void on_removed(void *arg)
{
    extension_request_t *request = arg;
    request->node->env->ops->gate_open(request->node->env, &request->gate);
}

static int remove_extension(void *arg)
{
    extension_request_t *request = arg;
    cake__node_extension_t *entry = find_extension(request->node, request->name);
    if (entry == NULL)
        return CAKE_ENOTFOUND;
    const char *user = find_user(request->node, request->name);
    if (user != NULL)
        cake__log(request->node->log, CAKE_LOG_ERROR,
                  "cannot close %s, because %s still uses it; close that part first", request->name, user);
    if (entry->is_stopping || user != NULL)
        return CAKE_EBUSY;
    entry->removed = on_removed;
    entry->removed_arg = request;
    stop_extension(entry);
    return 0;
}

int cake_node_remove_extension(cake_node_t *node, const char *name)
{
    int err = name == NULL ? CAKE_EINVAL : cake__node_hold(node);
    if (err != 0)
        return err;
    extension_request_t request = {.node = node, .name = name};
    err = cake__run_and_wait(node->env, remove_extension, &request, &request.gate);
    cake__node_release(node);
    return err;
}
