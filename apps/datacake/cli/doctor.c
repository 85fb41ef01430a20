/* doctor.c implements `datacake doctor`, which prints the response of GET /diagnosis. */
#include "client/ask.h"
#include "client/nodes.h"

#include <stdio.h>

#define LINE_COLUMNS  100u
#define LABEL_COLUMNS 10

static const flag_t doctor_flags[] = {
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

/* Prints the first len bytes of the text beside the margin, and wraps them between words. */
static void print_wrapped(const char *text, size_t len)
{
    const size_t width = LINE_COLUMNS - LABEL_COLUMNS;
    for (const char *end = text + len; text < end;) {
        const char *space = (size_t)(end - text) > width ? memrchr(text, ' ', width + 1) : NULL;
        const char *line_end = space == NULL ? end : space;
        printf("%*s%.*s\n", LABEL_COLUMNS, "", (int)(line_end - text), text);
        text = line_end + (space != NULL);
    }
}

static void print_message(const json_t *finding)
{
    print_wrapped(text_of(finding, "message"), strlen(text_of(finding, "message")));
}

/* A command at the end of an action gets its own line, so that it is easy to copy. */
static void print_action(const char *action)
{
    const char *colon = strstr(action, ": datacake ");
    print_wrapped(action, colon == NULL ? strlen(action) : (size_t)(colon + 1 - action));
    if (colon != NULL)
        printf("%*s  %s\n", LABEL_COLUMNS, "", colon + 2);
}

static bool has_same_remedy(const json_t *a, const json_t *b)
{
    static const char *const members[] = {"severity", "check", "action", "is_of_outage"};
    bool is_same = a != NULL && b != NULL;
    for (size_t i = 0; is_same && i < sizeof members / sizeof *members; i++)
        is_same = json_object_get(a, members[i]) == json_object_get(b, members[i]) ||
                  json_equal(json_object_get(a, members[i]), json_object_get(b, members[i]));
    return is_same;
}

/* Consecutive findings with the same remedy, such as those of many shards, share their heading and that remedy. */
static void print_finding(const json_t *findings, size_t index)
{
    const json_t *finding = json_array_get(findings, index);
    if (index == 0 || !has_same_remedy(json_array_get(findings, index - 1), finding))
        printf("%-*s%s\n", LABEL_COLUMNS, text_of(finding, "severity"), text_of(finding, "check"));
    print_message(finding);
    if (has_same_remedy(finding, json_array_get(findings, index + 1)))
        return;
    print_action(text_of(finding, "action"));
    printf("\n");
}

/* Prints the cause, the only remedy, and then the consequences without their own remedies. */
static void print_outage(const json_t *outage, const json_t *findings)
{
    const json_t *finding;
    size_t i;
    const char *cause = text_of(outage, "check");
    printf("%-*s%s\n", LABEL_COLUMNS, text_of(outage, "severity"), cause);
    json_array_foreach(findings, i, finding)
    {
        if (strcmp(text_of(finding, "check"), cause) == 0)
            print_message(finding);
    }
    print_action(text_of(outage, "action"));
    json_array_foreach(findings, i, finding)
    {
        if (!is_so(finding, "is_of_outage") || strcmp(text_of(finding, "check"), cause) == 0)
            continue;
        printf("%*sConsequence: %s\n", LABEL_COLUMNS / 2, "", text_of(finding, "check"));
        print_message(finding);
    }
    printf("\n");
}

static size_t count_with(const json_t *array, const char *name, const char *value)
{
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(array); i++)
        count += strcmp(text_of(json_array_get(array, i), name), value) == 0;
    return count;
}

static void print_diagnosis(const json_t *diagnosis)
{
    const json_t *findings = json_object_get(diagnosis, "findings"), *nodes = json_object_get(diagnosis, "nodes");
    if (json_object_get(diagnosis, "outage") != NULL)
        print_outage(json_object_get(diagnosis, "outage"), findings);
    for (size_t i = 0; i < json_array_size(findings); i++) {
        if (!is_so(json_array_get(findings, i), "is_of_outage"))
            print_finding(findings, i);
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        if (strcmp(text_of(node, "report"), "unsupported") == 0)
            printf("Node %lld is up, but its flags and resources were not checked. It runs an older version or embeds "
                   "the library without the option http.\n",
                   number_of(node, "id"));
    }
    printf("Checked %zu of %zu nodes. Findings: %zu critical, %zu warning, %zu advice.\n",
           count_with(nodes, "report", "received"), json_array_size(nodes),
           count_with(findings, "severity", "critical"), count_with(findings, "severity", "warning"),
           count_with(findings, "severity", "advice"));
    printf("Status: %s. %s\n", text_of(diagnosis, "status"), text_of(diagnosis, "summary"));
}

static int show_response(const args_t *args, const text_t *body)
{
    json_t *diagnosis = json_loadb(body->len == 0 ? "" : body->data, body->len, 0, NULL);
    if (!json_is_array(json_object_get(diagnosis, "findings"))) {
        json_decref(diagnosis);
        return fail(args, EXIT_OTHER, "the response is not a diagnosis; check that --http is the address of a node");
    }
    if (args_has(args, "json"))
        client_print(NULL, body->data, body->len);
    else
        print_diagnosis(diagnosis);
    const bool is_ok = strcmp(text_of(diagnosis, "status"), "ok") == 0;
    const int failure = strcmp(text_of(diagnosis, "status"), "warning") == 0 ? EXIT_WARNING : EXIT_CRITICAL;
    json_decref(diagnosis);
    return is_ok ? EXIT_DONE : failure;
}

static int request_diagnosis(nodes_t *nodes)
{
    text_t path = TEXT_INIT(0);
    text_add(&path, "/diagnosis");
    const int status = nodes_ask(nodes, &(question_t){.method = "GET", .path = &path, .try_ms = NODES_TRY_MS});
    text_free(&path);
    if (status == 404)
        return fail(nodes->args, EXIT_OTHER,
                    "%s is too old to diagnose the cluster; upgrade that node, or set --http to an upgraded node",
                    client_url(nodes->clients[nodes->at]));
    return status == 200 ? show_response(nodes->args, &nodes->response.body) : nodes_fail(nodes);
}

static int run_doctor(const args_t *args)
{
    nodes_t nodes;
    int status = nodes_open(args, &nodes);
    if (status == 0)
        status = request_diagnosis(&nodes);
    nodes_close(&nodes);
    return status;
}

const command_t doctor_command = {
    .name = "doctor",
    .operands = "",
    .summary = "check the health and the configuration of the cluster",
    .details = "Asks one node to check the whole cluster, and prints each finding with its cause and what to do.\n"
               "The checks cover nodes that are down, quorum, leaders, replication lag, redundancy, clock skew, disk\n"
               "space, memory, file limits, certificates, open ports, seeds, versions and flags that differ.\n\n"
               "The exit status is 0 if the cluster is healthy, even if there is advice. It is 9 if the most severe\n"
               "finding is a warning, and 10 if a finding is critical.\n\n" NODES_DETAILS,
    .flags = doctor_flags,
    .run = run_doctor,
    .tries_several_nodes = true,
};
