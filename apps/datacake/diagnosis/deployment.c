/* deployment.c checks the flags and the versions of the nodes, and the size of the cluster. */
#include "diagnosis/checks.h"
#include <datacake/redis.h>
#include <stdio.h>

#define RECOMMENDED_NODES 3u

/* ---- Values that should agree ------------------------------------------------------------------------------------ */

/* A function of this type returns a node's value of the named property, or NULL if the property does not apply. */
typedef const char *(*node_property_fn)(const survey_node_t *node, const char *name);

static const char *get_setting(const survey_node_t *node, const char *flag)
{
    return json_string_value(json_object_get(json_object_get(survey_section(node, "configuration"), "settings"), flag));
}

static const char *get_version(const survey_node_t *node, const char *name)
{
    return node->outcome == SURVEY_DOWN || node->member.version[0] == 0 ? NULL : node->member.version;
}

static node_set_t find_nodes_with(const survey_t *survey, node_property_fn get, const char *name, const char *value)
{
    node_set_t nodes = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        const char *own = get(node, name);
        if (own != NULL && strcmp(own, value) == 0)
            node_set_add(&nodes, node->member.node_id);
    }
    return nodes;
}

/* Writes a text such as "16 on nodes 1 and 2; 32 on node 3", and returns the nodes that differ from the most common
 * value. The result is empty if all nodes agree. */
static node_set_t compare_nodes(const survey_t *survey, node_property_fn get, const char *name, text_t *text)
{
    const char *common = "";
    size_t common_count = 0;
    SURVEY_FOR_EACH(node, survey)
    {
        const char *value = get(node, name);
        const node_set_t same = value == NULL ? (node_set_t){0} : find_nodes_with(survey, get, name, value);
        if (value == NULL || same.ids[0] != node->member.node_id)
            continue;
        text_printf(text, "%s%s on %s", text->len == 0 ? "" : "; ", value, phrase_nodes(&same).text);
        if (same.count > common_count) {
            common = value;
            common_count = same.count;
        }
    }
    node_set_t differing = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        const char *value = get(node, name);
        if (value != NULL && strcmp(value, common) != 0 && text->len > 0)
            node_set_add(&differing, node->member.node_id);
    }
    return differing;
}

typedef struct shared_flag {
    const char *name;
    severity_t severity;
    const char *consequence;
    const char *setting; /* This cluster setting replaces the flag without a restart, unless the pointer is NULL. */
} shared_flag_t;

static const shared_flag_t shared_flags[] = {
    {"--redis-db", SEVERITY_WARNING, "a database behaves differently on each node"},
    {"--redis-db N=consistent,sharded", SEVERITY_WARNING, "the sharding of that database neither starts nor ends",
     "db.N"},
    {"--redis-strong", SEVERITY_WARNING, "the nodes of the smaller side reject commands"},
    {"--redis-maxmemory", SEVERITY_WARNING, "the memory limit depends on which node is the leader", "maxmemory"},
    {"--redis-maxmemory-policy", SEVERITY_WARNING, "the eviction policy depends on which node is the leader",
     "maxmemory-policy"},
    {"--redis-replicas", SEVERITY_ADVICE,
     "new databases get the count of their creator; to change it, run: datacake replicas N"},
    {"--max-value-mib", SEVERITY_ADVICE, "some nodes reject values that other nodes accept", "max-value-mib"},
    {"--acceptors", SEVERITY_ADVICE, "some nodes can replace voters that you have chosen manually", "acceptors"},
    {"--users", SEVERITY_ADVICE, "the rights of a client depend on the node that it connects to"},
    {"--http-token", SEVERITY_ADVICE, "a token works on only some nodes"},
};

static bool is_stored(const survey_t *survey, const char *setting)
{
    const json_t *names = json_object_get(survey_section(survey->local, "settings"), "stored");
    for (size_t i = 0; setting != NULL && i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        if (name != NULL && strcmp(name, setting) == 0)
            return true;
    }
    return false;
}

static void check_shared_flags(const survey_t *survey, findings_t *findings)
{
    for (size_t i = 0; i < sizeof shared_flags / sizeof shared_flags[0]; i++) {
        const shared_flag_t *flag = &shared_flags[i];
        if (is_stored(survey, flag->setting))
            continue;
        char remedy[96] = "Use the same value on all nodes, and restart the changed nodes";
        if (flag->setting != NULL)
            (void)snprintf(remedy, sizeof remedy, "Choose one value with datacake config set %s VALUE", flag->setting);
        text_t values = TEXT_INIT(0);
        const node_set_t differing = compare_nodes(survey, get_setting, flag->name, &values);
        if (differing.count > 0)
            findings_add(findings, "flags_differ", flag->severity, differing,
                         "The flag %s differs between nodes: %s.\n%s. Until then, %s.", flag->name, values.data, remedy,
                         flag->consequence);
        findings->has_failed |= values.failed;
        text_free(&values);
    }
}

/* ---- Stored settings --------------------------------------------------------------------------------------------- */

/* Returns the nodes whose list of settings in the report has the name. */
static node_set_t find_nodes_listing(const survey_t *survey, const char *list, const json_t *name)
{
    node_set_t nodes = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *names = json_object_get(survey_section(node, "settings"), list);
        for (size_t i = 0; i < json_array_size(names); i++) {
            if (json_equal(json_array_get(names, i), name))
                node_set_add(&nodes, node->member.node_id);
        }
    }
    return nodes;
}

/* The nodes that list the same setting share one finding, which the first of them adds. */
static void check_settings_of(const survey_t *survey, const survey_node_t *node, findings_t *findings)
{
    const json_t *section = survey_section(node, "settings"), *name;
    const uint16_t id = node->member.node_id;
    size_t i;
    json_array_foreach(json_object_get(section, "overridden"), i, name)
    {
        const node_set_t nodes = find_nodes_listing(survey, "overridden", name);
        const char *text = json_is_string(name) ? json_string_value(name) : "";
        const bool is_password = strcmp(text, "requirepass") == 0;
        if (nodes.ids[0] == id)
            findings_add(findings, "setting_overridden", SEVERITY_ADVICE, nodes,
                         "The cluster has stored %s, which overrides the configured value of %s.\n"
                         "Update the configuration%s%s",
                         text, phrase_nodes(&nodes).text,
                         is_password ? " before the next restart."
                                     : ", or use its value again with: datacake config unset ",
                         is_password ? "" : text);
    }
    if (is_so(section, "has_problem"))
        findings_add(findings, "settings_not_applied", SEVERITY_WARNING, node_set_of(id),
                     "Node %u does not follow the settings of the cluster.\n"
                     "To see the reason, read its log, or run datacake config on that node.",
                     id);
}

static void check_settings(const survey_t *survey, findings_t *findings)
{
    SURVEY_FOR_EACH(node, survey)
    check_settings_of(survey, node, findings);
    if (is_so(survey_section(survey->local, "settings"), "is_rotating"))
        findings_add(findings, "password_rotating", SEVERITY_ADVICE, (node_set_t){0},
                     "The previous password is still valid.\n"
                     "When all clients have the new one, run: datacake config unset previous-requirepass");
}

/* ---- Modes and versions ------------------------------------------------------------------------------------------ */

static void check_database_modes(const survey_t *survey, findings_t *findings)
{
    SURVEY_FOR_EACH(node, survey)
    {
        const uint16_t id = node->member.node_id;
        if (is_so(survey_section(node, "redis"), "rejects_databases"))
            findings_add(findings, "database_mode_conflict", SEVERITY_CRITICAL, node_set_of(id),
                         "Node %u rejects Redis commands, because other nodes use a different mode for a database.\n"
                         "Restart node %u with the same --redis-db and --redis-strong flags as the other nodes.",
                         id, id);
    }
}

static void check_hidden_keys(const survey_t *survey, findings_t *findings)
{
    if (is_so(survey_section(survey->local, "modes"), "checks_prefixes"))
        findings_add(findings, "conversion_unfinished", SEVERITY_CRITICAL, (node_set_t){0},
                     "The Redis databases in the modes data and cache reject commands, because a change of "
                     "redis-strong has not finished.\n"
                     "If datacake config is no longer running, repeat the command, or set the previous value.");
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        node_set_t nodes = {0};
        const json_t *example = NULL;
        SURVEY_FOR_EACH(node, survey)
        {
            const json_t *hidden = survey_hidden_keys(node, db);
            if (hidden == NULL)
                continue;
            node_set_add(&nodes, node->member.node_id);
            example = is_so(example, "is_held") ? example : hidden;
        }
        const bool is_held = is_so(example, "is_held");
        if (example != NULL)
            findings_add(findings, "hidden_keys", is_held ? SEVERITY_CRITICAL : SEVERITY_WARNING, nodes,
                         "Redis database %u has keys in mode %s, which the clients of %s do not see%s.\n%s.", db,
                         text_of(example, "mode"), phrase_nodes(&nodes).text,
                         is_held ? ", so the database rejects commands" : "", text_of(example, "advice"));
    }
}

static void check_versions(const survey_t *survey, findings_t *findings)
{
    text_t versions = TEXT_INIT(0);
    const node_set_t differing = compare_nodes(survey, get_version, "version", &versions);
    if (differing.count > 0)
        findings_add(findings, "mixed_versions", SEVERITY_ADVICE, differing,
                     "The nodes run different versions: %s.\nFinish the rolling upgrade, one node at a time.",
                     versions.data);
    findings->has_failed |= versions.failed;
    text_free(&versions);
}

/* ---- Open ports -------------------------------------------------------------------------------------------------- */

/* A rule requires either authentication or encryption. A port without authentication violates only the first kind. */
typedef struct port_rule {
    const char *port;
    bool is_about_authentication;
    const char *problem, *action;
} port_rule_t;

static const port_rule_t port_rules[] = {
    {"http", true, "The HTTP API lets anyone on the network read and change all data",
     "Set --users or --http-token, or bind --http to 127.0.0.1."},
    {"listen", true, "The cluster port lets anyone on the network join as a node",
     "Set --cluster-key on all nodes. To create a key, run: datacake keygen"},
    {"http", false, "The HTTP API receives passwords, tokens and data without TLS", "Set --http-cert and --http-key."},
    {"redis", false, "The Redis port receives passwords and data without TLS", "Set --redis-cert and --redis-key."},
    {"redis-cluster", false, "The port for Redis Cluster clients receives passwords and data without TLS",
     "Set --redis-cert and --redis-key."},
    {"listen", false, "Gossip is neither encrypted nor authenticated",
     "Set --cluster-key on all nodes, because --tls-cert protects only RPC."},
};

static void check_ports(const survey_t *survey, const port_rule_t *rule, findings_t *findings)
{
    node_set_t exposed = {0};
    const char *first_address = NULL;
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *port =
            json_object_get(json_object_get(survey_section(node, "configuration"), "ports"), rule->port);
        const bool is_authenticated = is_so(port, "is_authenticated");
        const bool is_violated =
            rule->is_about_authentication ? !is_authenticated : is_authenticated && !is_so(port, "is_encrypted");
        if (port == NULL || !is_violated)
            continue;
        first_address = first_address == NULL ? text_of(port, "address") : first_address;
        node_set_add(&exposed, node->member.node_id);
    }
    if (first_address != NULL)
        findings_add(findings, rule->is_about_authentication ? "no_authentication" : "no_encryption",
                     rule->is_about_authentication ? SEVERITY_WARNING : SEVERITY_ADVICE, exposed,
                     "%s on %s (%s%s).\n%s", rule->problem, phrase_nodes(&exposed).text,
                     exposed.count == 1 ? "" : "for example ", first_address, rule->action);
}

/* ---- The shape of the cluster ------------------------------------------------------------------------------------ */

static void check_seeds(const survey_t *survey, findings_t *findings)
{
    node_set_t without_seeds = {0}, with_one_seed = {0};
    SURVEY_FOR_EACH(node, survey)
    {
        const json_t *configuration = survey_section(node, "configuration");
        if (configuration != NULL && number_of(configuration, "other_seeds") == 0)
            node_set_add(&without_seeds, node->member.node_id);
        else if (number_of(configuration, "seeds") == 1)
            node_set_add(&with_one_seed, node->member.node_id);
    }
    if (without_seeds.count > 0 && survey->count > 1)
        findings_add(findings, "few_seeds", SEVERITY_ADVICE, without_seeds,
                     "There is no seed, other than the node itself, on %s. Such a node starts a new cluster if it "
                     "loses its disk.\n"
                     "Give all nodes the same two or three addresses, with --seed or --join.",
                     phrase_nodes(&without_seeds).text);
    if (with_one_seed.count > 0 && survey->count > 2)
        findings_add(findings, "few_seeds", SEVERITY_ADVICE, with_one_seed,
                     "Only one seed is set on %s. Such a node may not find the cluster while that seed is down.\n"
                     "Give all nodes the same two or three addresses, with --seed or --join.",
                     phrase_nodes(&with_one_seed).text);
}

static void check_size(const survey_t *survey, findings_t *findings)
{
    if (survey->count < RECOMMENDED_NODES)
        findings_add(findings, "few_nodes", SEVERITY_ADVICE, (node_set_t){0},
                     "The cluster has %s, so it loses its majority if one node fails.\n"
                     "For production, run at least %u nodes.",
                     phrase_count((int64_t)survey->count, "node").text, RECOMMENDED_NODES);
}

void check_deployment(const survey_t *survey, findings_t *findings)
{
    check_database_modes(survey, findings);
    check_hidden_keys(survey, findings);
    check_shared_flags(survey, findings);
    check_settings(survey, findings);
    for (size_t i = 0; i < sizeof port_rules / sizeof port_rules[0]; i++)
        check_ports(survey, &port_rules[i], findings);
    check_size(survey, findings);
    check_seeds(survey, findings);
    check_versions(survey, findings);
}
