/* groups.c implements `datacake groups`, which lists and operates the Raft groups of a cluster. */
#include "client/ask.h"

#include <stdio.h>
#include <string.h>

#define NO_HOSTS "no live node hosts groups; groups run in programs that embed the library"

static const flag_t groups_flags[] = {
    {"unhealthy", NULL,
     "Lists only the groups that lack a leader or voters, have an unreachable member, or report an error."},
    {"transfer", "NODE_ID",
     "Makes this node the preferred leader of the group NAME, and waits until it leads. The value auto restores "
     "automatic balancing."},
    {"drain", "NODE_ID",
     "Starts to move the leaderships and replicas of this node to other nodes. To remove the node, run datacake forget "
     "--drain instead."},
    {"undrain", "NODE_ID", "Stops draining this node."},
    {"backup", "PATH",
     "Makes each live node that hosts groups copy its data into the new directory PATH/node-ID on its own machine. "
     "PATH must be absolute."},
    {"node", "NODE_ID", "Restricts --backup to this node."},
    {"snapshot", NULL,
     "Makes every replica of the group NAME take a snapshot, so that new code never has to apply the earlier "
     "commands."},
    {"rescue", NULL,
     "Recovers the group NAME from the permanent loss of its majority by continuing with its newest replica. "
     "Acknowledged commands may be lost. Requires --confirm. Prefer datacake recover, which covers the whole cluster."},
    {"delete", NULL, "Deletes the group NAME and all its data. Requires --confirm."},
    {"keep", "ID",
     "Ends a split of the group NAME by keeping the side with this ID and erasing the other side. Requires --confirm."},
    {"confirm", NULL, "Accepts the loss of data that --rescue, --delete and --keep cause."},
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

/* ---- Listing ----------------------------------------------------------------------------------------------------- */

static void print_side(const json_t *group)
{
    const json_t *replica;
    size_t i;
    long long bytes = 0;
    if (json_object_get(group, "id") == NULL) {
        printf("        The group is split. Upgrade the nodes of these replicas to see their side.\n");
        return;
    }
    json_array_foreach(json_object_get(group, "replicas"), i, replica)
    {
        bytes = number_of(replica, "stored_bytes") > bytes ? number_of(replica, "stored_bytes") : bytes;
    }
    printf("        The group is split and rejects writes. This side has the ID %s and stores %lld bytes.\n",
           text_of(group, "id"), bytes);
}

/* The name comes last because it can be long and can contain spaces. */
static void print_group(const json_t *group, int term_width)
{
    const json_t *item;
    size_t i;
    long long lag = -1;
    char leader_text[24] = "-", lag_text[24] = "-";
    text_t members = TEXT_INIT(0);
    json_array_foreach(json_object_get(group, "members"), i, item)
    {
        text_printf(&members, "%s%lld%s%s", i == 0 ? "" : ",", number_of(item, "id"),
                    is_so(item, "voter") ? "" : "(learner)", is_so(item, "reachable") ? "" : "(down)");
        if (json_object_get(item, "lag") != NULL && number_of(item, "lag") > lag)
            lag = number_of(item, "lag");
    }
    if (lag >= 0)
        snprintf(lag_text, sizeof(lag_text), "%lld", lag);
    if (number_of(group, "leader") != 0)
        snprintf(leader_text, sizeof(leader_text), "%lld", number_of(group, "leader"));
    printf("%6s %*lld %6s  %-7s  %-20s %-14s %s\n", leader_text, term_width, number_of(group, "term"), lag_text,
           is_so(group, "healthy") ? "yes" : "no", members.len == 0 ? "-" : members.data, text_of(group, "kind"),
           text_of(group, "name"));
    text_free(&members);
    if (is_so(group, "split")) {
        print_side(group);
        return;
    }
    if (is_so(group, "lost"))
        printf("        The group is lost, because no member has a replica of it.\n");
    if (is_so(group, "lacks_voters"))
        printf("        The group has too few voters, and is adding members.\n");
    json_array_foreach(json_object_get(group, "replicas"), i, item)
    {
        if (json_object_get(item, "error") != NULL)
            printf("        node %lld: %s\n", number_of(item, "id"), text_of(item, "why"));
    }
}

static void print_groups(const args_t *args, const json_t *root)
{
    const json_t *item;
    size_t i;
    int term_width = 6; /* A rescue raises the term to ten digits or more. */
    json_array_foreach(json_object_get(root, "groups"), i, item)
    {
        const int digits = snprintf(NULL, 0, "%lld", number_of(item, "term"));
        term_width = digits > term_width ? digits : term_width;
    }
    printf("%6s %*s %6s  %-7s  %-20s %-14s %s\n", "leader", term_width, "term", "lag", "healthy", "members", "kind",
           "name");
    json_array_foreach(json_object_get(root, "groups"), i, item) print_group(item, term_width);
    fflush(stdout);
    json_array_foreach(json_object_get(root, "nodes"), i, item)
    {
        if (json_object_get(item, "error") != NULL)
            fail(args, EXIT_DONE, "node %lld did not report its replicas: %s", number_of(item, "id"),
                 text_of(item, "error"));
        if (number_of(item, "draining") != 0)
            fail(args, EXIT_DONE, "node %lld is draining; replicas left: %lld", number_of(item, "id"),
                 number_of(item, "replicas"));
    }
    if (json_array_size(json_object_get(root, "nodes")) == 0)
        fail(args, EXIT_DONE, NO_HOSTS);
}

static int list_groups(const args_t *args, const char *prefix)
{
    text_t path = TEXT_INIT(0);
    json_t *root = NULL;
    text_printf(&path, "/groups?unhealthy=%d&prefix=", args_has(args, "unhealthy"));
    percent_encode(&path, prefix, strlen(prefix));
    int status = path.failed ? fail(args, EXIT_OTHER, "out of memory") : ask(args, "GET", path.data, &root);
    if (root != NULL && !args_has(args, "json"))
        print_groups(args, root);
    json_decref(root);
    text_free(&path);
    return status;
}

/* ---- Operations -------------------------------------------------------------------------------------------------- */

/* Sends the body, frees it, and returns an exit status. *response is set only if the caller must print the result. */
static int post_operation(const args_t *args, const char *path, json_t *body, json_t **response)
{
    text_t text = TEXT_INIT(0);
    *response = NULL;
    if (body == NULL)
        return fail(args, EXIT_USAGE, "the name of a group or directory must be valid UTF-8");
    text_json(&text, body);
    const int status =
        text.failed ? fail(args, EXIT_OTHER, "out of memory") : ask_with(args, "POST", path, &text, response);
    if (args_has(args, "json")) {
        json_decref(*response);
        *response = NULL;
    }
    text_free(&text);
    json_decref(body);
    return status;
}

static int transfer_leadership(const args_t *args, const char *name)
{
    const char *target = args_value(args, "transfer", NULL);
    uint64_t id = 0;
    json_t *response;
    if (strcmp(target, "auto") != 0 && parse_number(target, 1, UINT16_MAX, &id) != 0)
        return fail(args, EXIT_USAGE, "--transfer must be a node ID from 1 to 65535, or auto, not \"%s\"", target);
    const int status =
        post_operation(args, "/groups/transfer", json_pack("{s:s,s:i}", "group", name, "leader", (int)id), &response);
    if (response != NULL && id == 0)
        printf("the leader of %s is chosen automatically\n", name);
    else if (response != NULL)
        printf("node %d leads %s\n", (int)id, name);
    json_decref(response);
    return status;
}

static int drain_node(const args_t *args, const char *name)
{
    const bool is_draining = args_has(args, "drain");
    uint64_t id = 0;
    json_t *response = NULL;
    int status = args_number(args, is_draining ? "drain" : "undrain", 1, UINT16_MAX, &id);
    if (status == 0)
        status = post_operation(args, "/groups/drain", json_pack("{s:i,s:b}", "node", (int)id, "draining", is_draining),
                                &response);
    if (response != NULL)
        printf("node %d is %s\n", (int)id,
               is_draining ? "draining; datacake groups shows how many replicas are left" : "not draining");
    json_decref(response);
    return status;
}

static int back_up_node(const args_t *args, int id)
{
    const char *dir = args_value(args, "backup", NULL);
    json_t *response;
    const int status =
        post_operation(args, "/groups/backup", json_pack("{s:i,s:s}", "node", id, "directory", dir), &response);
    if (response != NULL)
        printf("backed up node %d to %s/node-%d\n", id, dir, id);
    fflush(stdout);
    json_decref(response);
    return status;
}

/* Backs up one node at a time, so that only one disk is slowed down. A failure does not stop the other backups. */
static int back_up_listed_nodes(const args_t *args, const json_t *nodes)
{
    const json_t *node;
    size_t i;
    int worst = json_array_size(nodes) == 0 ? fail(args, EXIT_NOT_FOUND, NO_HOSTS) : 0;
    json_array_foreach(nodes, i, node)
    {
        const int id = (int)number_of(node, "id");
        const int status = json_object_get(node, "error") == NULL
                               ? back_up_node(args, id)
                               : fail(args, EXIT_OTHER, "node %d did not respond (%s); back it up later with --node %d",
                                      id, text_of(node, "error"), id);
        if (status == EXIT_USAGE)
            return status;
        worst = status > worst ? status : worst;
    }
    return worst;
}

static int back_up_nodes(const args_t *args, const char *name)
{
    uint64_t id = 0;
    int status = args_number(args, "node", 1, UINT16_MAX, &id);
    if (status != 0 || id != 0)
        return status != 0 ? status : back_up_node(args, (int)id);
    text_t path = TEXT_INIT(0);
    response_t response;
    text_add(&path, "/groups?unhealthy=1");
    status = client_ask(args, "GET", &path, NULL, NULL, NULL, &response);
    json_t *listing = status == 0 ? json_loadb(response.body.data, response.body.len, 0, NULL) : NULL;
    if (status == 0)
        status = listing == NULL ? fail(args, EXIT_OTHER, "the node's response is not valid JSON")
                                 : back_up_listed_nodes(args, json_object_get(listing, "nodes"));
    json_decref(listing);
    response_free(&response);
    text_free(&path);
    return status;
}

static int snapshot_group(const args_t *args, const char *name)
{
    json_t *response;
    const int status = post_operation(args, "/groups/snapshot", json_pack("{s:s}", "group", name), &response);
    if (response != NULL)
        printf("every replica of %s has taken a snapshot\n", name);
    json_decref(response);
    return status;
}

static int rescue_group(const args_t *args, const char *name)
{
    json_t *response;
    const int status = post_operation(args, "/groups/rescue", json_pack("{s:s}", "group", name), &response);
    if (response != NULL)
        printf("%s continues from the replica on node %lld; any commands after log entry %lld are lost\n", name,
               number_of(response, "node"), number_of(response, "last_index"));
    json_decref(response);
    return status;
}

static int delete_group(const args_t *args, const char *name)
{
    json_t *response;
    const int status = post_operation(args, "/groups/delete", json_pack("{s:s}", "group", name), &response);
    if (response != NULL)
        printf("deleted %s\n", name);
    json_decref(response);
    return status;
}

static int keep_side(const args_t *args, const char *name)
{
    const char *id = args_value(args, "keep", NULL);
    json_t *response;
    if (strlen(id) != 16 || strspn(id, "0123456789abcdefABCDEF") != 16)
        return fail(args, EXIT_USAGE, "--keep must be an ID of 16 hexadecimal digits from datacake groups, not \"%s\"",
                    id);
    const int status = post_operation(args, "/groups/keep", json_pack("{s:s,s:s}", "group", name, "id", id), &response);
    if (response != NULL)
        printf("%s continues with the side %s\n", name, id);
    json_decref(response);
    return status;
}

/* ---- Choosing the mode ------------------------------------------------------------------------------------------- */

typedef enum { NAME_OPTIONAL, NAME_REQUIRED, NAME_FORBIDDEN } name_rule_t;

typedef struct {
    const char *flag;
    name_rule_t name_rule;
    int (*run)(const args_t *args, const char *name);
    const char *warning; /* If this is not NULL, the mode can lose data and requires --confirm. */
} groups_mode_t;

/* The first mode is the default. */
static const groups_mode_t modes[] = {
    {"unhealthy", NAME_OPTIONAL, list_groups, NULL},
    {"transfer", NAME_REQUIRED, transfer_leadership, NULL},
    {"drain", NAME_FORBIDDEN, drain_node, NULL},
    {"undrain", NAME_FORBIDDEN, drain_node, NULL},
    {"backup", NAME_FORBIDDEN, back_up_nodes, NULL},
    {"snapshot", NAME_REQUIRED, snapshot_group, NULL},
    {"rescue", NAME_REQUIRED, rescue_group,
     "a rescue loses the acknowledged commands that the newest reachable replica lacks. If the registers are "
     "unavailable, a rescue also succeeds for a group that has been deleted, which then counts as split when the "
     "registers return. Check datacake doctor, start all nodes that still have a replica, make sure that the "
     "missing nodes are stopped, and then add --confirm"},
    {"delete", NAME_REQUIRED, delete_group,
     "a deletion permanently erases all data of the group; add --confirm to delete it"},
    {"keep", NAME_REQUIRED, keep_side,
     "keeping one side permanently erases the data of the other side. Save both sides with datacake groups --backup "
     "PATH, and then add --confirm"},
};

static int run_groups(const args_t *args)
{
    const char *name = args->operand_count > 0 ? args->operands[0] : "";
    const groups_mode_t *mode = NULL;
    for (size_t i = 0; i < sizeof modes / sizeof modes[0]; i++) {
        if (!args_has(args, modes[i].flag))
            continue;
        if (mode != NULL)
            return fail(args, EXIT_USAGE, "--%s and --%s cannot be used together", mode->flag, modes[i].flag);
        mode = &modes[i];
    }
    if (mode == NULL)
        mode = &modes[0];
    if (mode->name_rule == NAME_REQUIRED && *name == 0)
        return fail(args, EXIT_USAGE, "--%s requires the name of a group", mode->flag);
    if (mode->name_rule == NAME_FORBIDDEN && args->operand_count > 0)
        return fail(args, EXIT_USAGE, "--%s applies to all groups of a node; remove \"%s\"", mode->flag, name);
    if (args_has(args, "node") && mode->run != back_up_nodes)
        return fail(args, EXIT_USAGE, "--node requires --backup");
    if (mode->warning != NULL && !args_has(args, "confirm"))
        return fail(args, EXIT_USAGE, "%s", mode->warning);
    return mode->run(args, name);
}

const command_t groups_command = {
    .name = "groups",
    .operands = "[NAME]",
    .most = 1,
    .summary = "list and operate the Raft groups of the cluster",
    .details = "Groups run in programs that embed the library. The list shows the leader, term, lag and members of\n"
               "each group whose name starts with NAME. The other operations require the admin right.",
    .flags = groups_flags,
    .is_patient = true,
    .run = run_groups,
};
