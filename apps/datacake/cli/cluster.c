/* cluster.c: members, status, verify, acceptors: what a node knows of its cluster, and what an operator asks of
 * it. */
#include "cli/verify_replicated.h"
#include "client/ask.h"
#include "client/members.h"
#include "common/clock.h"
#include "common/lines.h"
#include "common/phrase.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

#define WRITE_WAIT_MS 3000u /* A write that is on its way changes a fingerprint within this time. */
#define POLL_NS       50000000

static const flag_t cluster_flags[] = {
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

static const flag_t acceptors_flags[] = {
    {"set", "IDS",
     "Makes these nodes the voters. IDS is a list of node IDs such as 1,2,3, or auto to let the cluster choose."},
    {"rescue", NULL,
     "Recovers from the permanent loss of a majority of the voters by continuing with the remaining ones. "
     "Acknowledged changes to registers may be lost. Prefer datacake recover, which covers the whole cluster."},
    {"json", NULL, "Prints the node's JSON response."},
    CLIENT_FLAGS,
    {NULL, NULL, NULL},
};

static void print_members(const json_t *members)
{
    json_t *member;
    size_t i;
    printf("%6s  %-22s %-16s %-10s %6s  %-22s %s\n", "id", "address", "data center", "status", "phi", "http",
           "version");
    json_array_foreach(members, i, member)
    {
        bool is_self = json_is_true(json_object_get(member, "self"));
        printf("%6lld%c %-22s %-16s %-10s %6.1f  %-22s %s\n", number_of(member, "id"), is_self ? '*' : ' ',
               text_of(member, "address"), text_of(member, "data_center"), text_of(member, "status"),
               json_real_value(json_object_get(member, "phi")), text_of(member, "http"), text_of(member, "version"));
    }
}

static int run_members(const args_t *args)
{
    json_t *root;
    int status = ask(args, "GET", "/members", &root);
    if (root != NULL && !args_has(args, "json"))
        print_members(json_object_get(root, "members"));
    json_decref(root);
    return status;
}

static void print_peers(const json_t *peers)
{
    json_t *peer;
    size_t i;
    json_array_foreach(peers, i, peer) printf("peer %-11lld %lld writes queued, lag %lld ms%s\n", number_of(peer, "id"),
                                              number_of(peer, "queued_writes"), number_of(peer, "lag_ms"),
                                              json_is_true(json_object_get(peer, "replica")) ? "" : ", no replica");
}

static void print_voters(const json_t *voters)
{
    const char *prefix = "voters           ";
    for (size_t i = 0; i < json_array_size(voters); i++, prefix = ",")
        printf("%s%lld", prefix, number_of(json_array_get(voters, i), "id"));
    if (json_array_size(voters) > 0)
        putchar('\n');
}

/* One "name value" per line, so that scripts can read it, too. */
static void print_status(const json_t *root)
{
    const json_t *node = json_object_get(root, "node"), *store = json_object_get(root, "store");
    const json_t *cluster = json_object_get(root, "cluster");
    printf("node             %lld\naddress          %s\nhttp             %s\n", number_of(node, "id"),
           text_of(node, "address"), text_of(node, "http"));
    printf("cluster          %s\ndata-center      %s\nstorage          %s\n", text_of(node, "cluster_id"),
           text_of(node, "data_center"), text_of(node, "storage"));
    printf("uptime-s         %lld\njoined           %s\n", number_of(node, "uptime_ms") / 1000,
           json_is_true(json_object_get(store, "joined")) ? "yes" : "no");
    if (json_object_get(root, "ready") != NULL) /* version 0.1.0 does not say */
        printf("ready            %s%s\n", json_is_true(json_object_get(root, "ready")) ? "yes" : "no: ",
               json_string_value(json_object_get(root, "not_ready")));
    if (json_object_get(root, "serving") != NULL) /* Versions before 0.4.0 lack the field. */
        printf("serving          %s%s\n", is_so(root, "serving") ? "yes" : "no: ", text_of(root, "not_serving"));
    printf("alive            %lld\nsuspect          %lld\ndead             %lld\nreplicas         %lld\n",
           number_of(cluster, "alive"), number_of(cluster, "suspect"), number_of(cluster, "dead"),
           number_of(store, "replicas"));
    printf("keyspaces        %lld\ndocuments        %lld\ntombstones       %lld\nfingerprint      %s\n",
           number_of(store, "keyspaces"), number_of(store, "live"), number_of(store, "tombstones"),
           text_of(store, "fingerprint"));
    printf("writes           %lld\nwrites-failed    %lld\nwrites-received  %lld\ncommits          %lld\n",
           number_of(store, "writes"), number_of(store, "writes_failed"), number_of(store, "writes_received"),
           number_of(store, "commits"));
    printf("sessions         %lld running, %lld finished, %lld failed, %lld repairs\n",
           number_of(store, "sessions_running"), number_of(store, "sessions_finished"),
           number_of(store, "sessions_failed"), number_of(store, "repairs_finished"));
    printf("version          %s\n", text_of(node, "version"));
    if (json_object_get(node, "cluster_uuid") != NULL)
        printf("cluster-uuid     %s\n", text_of(node, "cluster_uuid"));
    print_voters(json_object_get(json_object_get(root, "registers"), "acceptors"));
    print_peers(json_object_get(root, "peers"));
    if (json_is_true(json_object_get(cluster, "isolated")))
        printf("warning          isolated: half of this node's probes get no response\n");
    if (json_is_true(json_object_get(cluster, "duplicate")))
        printf("warning          another node has the same node ID; stop one of the two nodes\n");
}

static int run_status(const args_t *args)
{
    json_t *root;
    int status = ask(args, "GET", "/status", &root);
    if (root != NULL && !args_has(args, "json"))
        print_status(root);
    json_decref(root);
    return status;
}

/* ---- verify: this node looks for damage and compares with all; then each node's own count is held against it ----- */

/* The key of such a document, as ls shows it. */
static void escape_key(text_t *out, const json_t *damage)
{
    text_t text = TEXT_INIT(0);
    line_t line = {0};
    text_json(&text, damage);
    if (!text.failed && line_parse_key(&line, text.data, text.len) == 0)
        line_escape(out, line.key);
    line_free(&line);
    text_free(&text);
}

static void name_damage(const json_t *verified)
{
    const json_t *damage;
    size_t i;
    json_array_foreach(json_object_get(verified, "damage"), i, damage)
    {
        long long node = number_of(damage, "node");
        const char *why = json_string_value(json_object_get(damage, "why"));
        if (why != NULL) {
            printf("storage: %s\n", why);
            continue;
        }
        text_t key = TEXT_INIT(0);
        escape_key(&key, damage);
        printf("%s/%s: %s", text_of(damage, "keyspace"), key.len == 0 ? "-" : key.data, text_of(damage, "kind"));
        text_free(&key);
        if (json_object_get(damage, "shard") != NULL)
            printf(" in shard %lld", number_of(damage, "shard"));
        if (node != 0)
            printf(" on this node and node %lld", node);
        printf("%s\n", json_is_true(json_object_get(damage, "healed")) ? ", repaired" : "");
    }
}

static long long count_damage(const json_t *verified)
{
    return number_of(verified, "missing") + number_of(verified, "strange") + number_of(verified, "wrong") +
           number_of(verified, "different");
}

/* Returns 0 if nothing is left to be done. */
static int judge_damage(const args_t *args, const json_t *verified)
{
    if (number_of(verified, "damaged") > 0)
        return fail(args, EXIT_OTHER,
                    "the node's storage is damaged; if other nodes have replicas of all its data, stop the node, move "
                    "its data directory aside, and restart it with the same node ID; otherwise, restore a backup");
    const long long unrepaired = count_damage(verified) - number_of(verified, "healed");
    if (unrepaired > 0)
        return fail(args, EXIT_OTHER,
                    "%s could not be repaired; start any replica that is down and run the command again, or restore "
                    "the listed keys from a backup; a document without an intact copy on any replica has been removed",
                    phrase_count(unrepaired, "damaged document").text);
    if (number_of(verified, "not_compared") > 0)
        return fail(
            args, EXIT_OTHER,
            "%s with other nodes could not be completed; the node's log has the reason. Run the command again when "
            "all nodes are up, and pause the writes if a node has version 0.4.0 or earlier",
            phrase_count(number_of(verified, "not_compared"), "keyspace comparison").text);
    return 0;
}

typedef struct tally {
    const args_t *args;
    const json_t *known;
    const char *fingerprint;
    bool is_complete;     /* The verification has compared all keyspaces with all live replicas. */
    bool is_confirmed;    /* The verification is complete, and has repaired all damage. */
    uint64_t deadline_ms; /* The search for writes ends at this time. */
    bool has_writes;      /* A write has arrived since the verification. */
    unsigned different, silent, uncompared;
} tally_t;

static bool may_respond(const json_t *member)
{
    return strcmp(text_of(member, "status"), "alive") == 0 || strcmp(text_of(member, "status"), "suspect") == 0;
}

static bool covers_replicas(const json_t *verified, const json_t *known)
{
    const json_t *member;
    size_t i;
    long long live = 0;
    json_array_foreach(json_object_get(known, "members"), i, member)
    {
        live += may_respond(member) && is_peer_replica(json_object_get(known, "peers"), number_of(member, "id"));
    }
    return number_of(verified, "not_compared") == 0 && number_of(verified, "replicas") >= live;
}

/* Returns the status of a node, which the caller releases, or NULL. */
static json_t *read_status(member_t *member)
{
    response_t response;
    json_t *root = member_request(member, "GET", "/status", &response) != 0
                       ? NULL
                       : json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
    response_free(&response);
    return root;
}

static bool has_changed(member_t *member, const char *fingerprint)
{
    json_t *root = read_status(member);
    const bool has = root != NULL && strcmp(text_of(json_object_get(root, "store"), "fingerprint"), fingerprint) != 0;
    json_decref(root);
    return has;
}

/* The nodes report their fingerprints at different times. If a write explains why a member's fingerprint differs, that
 * write changes the fingerprint of the member or of the verified node. */
static bool find_writes(tally_t *tally, member_t *member, const char *fingerprint)
{
    member_t self = members_find_self(tally->args, tally->known);
    self.timeout_ms = member->timeout_ms;
    while (!tally->has_writes) {
        tally->has_writes = has_changed(&self, tally->fingerprint) || has_changed(member, fingerprint);
        if (tally->has_writes || monotonic_ms() >= tally->deadline_ms)
            break;
        nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
    }
    return tally->has_writes;
}

static bool is_server(const json_t *member)
{
    return is_so(member, "self") || json_object_get(member, "http") != NULL;
}

static void compare_member(const json_t *entry, tally_t *tally)
{
    member_t member = {.args = tally->args, .known = tally->known, .entry = entry, .timeout_ms = CLIENT_TIMEOUT_MS};
    if (!(may_respond(entry) && is_server(entry)) &&
        !is_peer_replica(json_object_get(tally->known, "peers"), number_of(entry, "id")))
        return;                                    /* The node was removed, or is a program without a store. */
    if (may_respond(entry) && !is_server(entry)) { /* The verified node has compared itself with the program. */
        printf("node %-6lld %-38s  %s\n", number_of(entry, "id"), "program",
               !tally->is_complete   ? "not compared"
               : tally->is_confirmed ? "equal"
                                     : "compared");
        tally->uncompared += !tally->is_complete;
        return;
    }
    json_t *root = may_respond(entry) ? read_status(&member) : NULL;
    const json_t *store = json_object_get(root, "store");
    const char *fingerprint = text_of(store, "fingerprint");
    const bool is_same = strcmp(fingerprint, tally->fingerprint) == 0;
    const bool is_changing = root != NULL && !is_same && find_writes(tally, &member, fingerprint);
    const bool is_equal = is_same || (is_changing && tally->is_confirmed);
    tally->silent += root == NULL;
    tally->different += root != NULL && !is_equal;
    const char *why = may_respond(entry) ? member.why : text_of(entry, "status");
    printf("node %-6lld %10lld documents  %-16s  %s\n", number_of(entry, "id"), number_of(store, "live"), fingerprint,
           root == NULL  ? why
           : is_equal    ? "equal"
           : is_changing ? "changing"
                         : "different");
    json_decref(root);
}

/* Prints the result of another node, and returns 0 if nothing is left to be done there. */
static int verify_member(member_t *member, void *arg)
{
    const args_t *args = member->args;
    const long long id = number_of(member->entry, "id");
    if (may_respond(member->entry) && !is_server(member->entry))
        return fail(args, EXIT_OTHER,
                    "the shards of node %lld were not verified, because that node is a program; call cake_store_verify "
                    "in that program",
                    id);
    response_t response;
    int status = member_request(member, "POST", "/verify", &response);
    json_t *verified = status != 0 ? NULL : json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL);
    if (verified != NULL && args_has(args, "json")) {
        fwrite(response.body.data, 1, response.body.len, stdout);
    } else if (json_array_size(json_object_get(verified, "damage")) > 0) {
        printf("damage on node %lld:\n", id);
        name_damage(verified);
    }
    if (verified == NULL)
        status = fail(args, status != 0 ? status : EXIT_OTHER, "the shards of node %lld were not verified: %s", id,
                      status != 0 ? member->why : "its response is not valid JSON");
    else if ((status = judge_damage(args, verified)) != 0)
        (void)fail(args, status, "the verification of node %lld has failed", id);
    json_decref(verified);
    response_free(&response);
    return status;
}

/* Verifies the node that has sent `known`, and stores its report. That report also gets the findings about the data
 * outside the store, as the member "other_data". */
static int verify_self(const args_t *args, const json_t *known, json_t **verified)
{
    member_t self = members_find_self(args, known);
    response_t response;
    int status = member_request(&self, "POST", "/verify", &response);
    if (status != 0)
        (void)fail(args, status, "%s", self.why);
    else if ((*verified = json_loadb(response.body.data, response.body.len, JSON_ALLOW_NUL, NULL)) == NULL)
        status = fail(args, EXIT_OTHER, "the node's response is not valid JSON");
    else if (json_object_set_new(*verified, "other_data", verify_replicated(args, known)) != 0)
        status = fail(args, EXIT_OTHER, "out of memory");
    else if (args_has(args, "json") && json_dumpf(*verified, stdout, JSON_COMPACT) == 0)
        putchar('\n');
    response_free(&response);
    return status;
}

static int run_verify(const args_t *args)
{
    json_t *verified = NULL, *known = NULL, *member;
    size_t i;
    int status = members_read(args, &known);
    if (status == 0)
        status = verify_self(args, known, &verified);
    if (status != 0) {
        json_decref(known);
        json_decref(verified);
        return status;
    }
    if (!args_has(args, "json"))
        name_damage(verified);
    int damage = judge_damage(args, verified);
    /* No node has all shards, so a cluster with sharded keyspaces is verified on every node. */
    const int others =
        number_of(verified, "shards") > 0 ? members_ask_other_replicas(args, known, verify_member, NULL) : 0;
    json_decref(known);
    damage = damage != 0 ? damage : others;
    const json_t *other_data = json_object_get(verified, "other_data");
    if (args_has(args, "json")) {
        damage = damage != 0 ? damage : verify_replicated_judge(args, other_data);
        json_decref(verified);
        return damage;
    }
    status = members_read(args, &known); /* The members may have changed during the verification. */
    tally_t tally = {.args = args,
                     .known = known,
                     .fingerprint = text_of(verified, "fingerprint"),
                     .is_complete = covers_replicas(verified, known),
                     .is_confirmed =
                         covers_replicas(verified, known) && count_damage(verified) == number_of(verified, "healed"),
                     .deadline_ms = monotonic_ms() + WRITE_WAIT_MS};
    json_array_foreach(json_object_get(known, "members"), i, member) compare_member(member, &tally);
    if (tally.has_writes)
        puts("the counts and the fingerprints include writes that arrived after the comparison");
    verify_replicated_print(other_data);
    if (status == 0 && tally.silent > 0)
        status =
            fail(args, EXIT_OTHER,
                 "%u of the nodes could not be queried; start them, or remove them with datacake forget", tally.silent);
    if (status == 0 && damage == 0 && tally.uncompared > 0)
        status =
            fail(args, EXIT_OTHER, "%u of the programs could not be compared; run the command again", tally.uncompared);
    if (status == 0 && damage == 0 && tally.different > 0)
        status = fail(args, EXIT_OTHER,
                      "data differs on %u of the nodes; run the command again, and check the logs of those nodes if "
                      "they still differ",
                      tally.different);
    status = status != 0 ? status : damage != 0 ? damage : verify_replicated_judge(args, other_data);
    json_decref(known);
    json_decref(verified);
    return status;
}

/* "1,2,3" or "auto", as the node takes it. */
static int read_acceptors(const args_t *args, const char *given, text_t *body)
{
    text_add(body, "{\"ids\":[");
    for (const char *at = strcmp(given, "auto") == 0 ? NULL : given; at != NULL;) {
        char digits[8];
        uint64_t id;
        size_t len = strcspn(at, ",");
        snprintf(digits, sizeof(digits), "%.*s", (int)len, at);
        if (len >= sizeof(digits) || parse_number(digits, 1, UINT16_MAX, &id) != 0)
            return fail(args, EXIT_USAGE, "--set must be a list of node IDs such as 1,2,3, or auto, not \"%s\"", given);
        text_printf(body, "%s%u", at == given ? "" : ",", (unsigned)id);
        at = at[len] == 0 ? NULL : at + len + 1;
    }
    text_add(body, "]}");
    return body->failed ? fail(args, EXIT_OTHER, "out of memory") : 0;
}

static void print_acceptors(const json_t *root)
{
    json_t *acceptor;
    size_t i;
    if (json_string_length(json_object_get(root, "message")) > 0)
        printf("%s\n", text_of(root, "message"));
    json_array_foreach(json_object_get(root, "acceptors"), i, acceptor)
    {
        const char *status = is_so(acceptor, "alive") ? "alive" : "away";
        printf("acceptor %-7lld %s%s%s\n", number_of(acceptor, "id"), is_so(acceptor, "lost") ? "lost" : status,
               is_so(acceptor, "joining") ? ", joining" : "", is_so(acceptor, "leaving") ? ", leaving" : "");
    }
    if (is_so(root, "ready"))
        printf("ready            yes\n");
    else
        printf("ready            no: %s\n", text_of(root, "why"));
}

static int run_acceptors(const args_t *args)
{
    const char *ids = args_value(args, "set", NULL);
    bool is_rescue = args_has(args, "rescue");
    text_t body = TEXT_INIT(0);
    json_t *root = NULL;
    if (ids != NULL && is_rescue)
        return fail(args, EXIT_USAGE, "--set and --rescue cannot be used together");
    int status = ids == NULL ? 0 : read_acceptors(args, ids, &body);
    if (status == 0 && ids != NULL)
        status = ask_with(args, "PUT", "/acceptors", &body, &root);
    else if (status == 0)
        status = is_rescue ? ask(args, "POST", "/acceptors/rescue", &root) : ask(args, "GET", "/acceptors", &root);
    if (root != NULL && !args_has(args, "json"))
        print_acceptors(root);
    json_decref(root);
    text_free(&body);
    return status;
}

const command_t acceptors_command = {
    .name = "acceptors",
    .operands = "",
    .summary = "show or choose the voters (acceptors), the nodes that store registers and locks",
    .flags = acceptors_flags,
    .is_patient = true,
    .run = run_acceptors,
};
const command_t members_command = {
    .name = "members",
    .operands = "",
    .summary = "list the members of the cluster, as one node sees them",
    .flags = cluster_flags,
    .run = run_members,
};
const command_t status_command = {
    .name = "status",
    .operands = "",
    .summary = "show the state and statistics of a node",
    .flags = cluster_flags,
    .run = run_status,
};
const command_t verify_command = {
    .name = "verify",
    .operands = "",
    .summary = "check a node for damaged data, compare it with the other replicas, and repair it",
    .details = "The command also compares the replicas of the consistent databases, the registers and the groups.",
    .flags = cluster_flags,
    .is_patient = true,
    .run = run_verify,
};
