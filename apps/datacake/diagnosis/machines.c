/* machines.c checks the clocks, the resources and the certificates of the nodes. */
#include "diagnosis/checks.h"

#include <stdlib.h>

#define SKEW_WARNING_MS  5000
#define SKEW_CRITICAL_MS 60000 /* Nodes reject timestamps that are further ahead. */

#define DISK_WARNING_PERCENT  10
#define DISK_CRITICAL_PERCENT 5
#define DISK_AMPLE_BYTES      (INT64_C(10) << 30) /* With this much free space, a low percentage is not urgent. */

#define MEMORY_WARNING_PERCENT 90
#define FILES_WARNING_PERCENT  80
#define QUOTA_WARNING_PERCENT  90

#define DAY_S                 (INT64_C(24) * 3600)
#define CERTIFICATE_WARNING_S (14 * DAY_S)

/* Returns the node whose clock is closest to all others in total, which is the median. The local clock may be the wrong
 * one: if node 1 sees both other nodes 40 s behind, the finding must name node 1. A tie favors the local node. */
static const survey_node_t *find_median_clock(const survey_t *survey)
{
    const survey_node_t *median = NULL;
    long long least_total_ms = 0;
    SURVEY_FOR_EACH(node, survey)
    {
        long long total_ms = 0;
        SURVEY_FOR_EACH(other, survey)
        {
            total_ms += other->has_clock ? llabs(other->clock_offset_ms - node->clock_offset_ms) : 0;
        }
        const bool is_better =
            median == NULL || total_ms < least_total_ms || (total_ms == least_total_ms && node == survey->local);
        if (node->has_clock && is_better) {
            median = node;
            least_total_ms = total_ms;
        }
    }
    return median;
}

/* Only the skew that exceeds the measurement error counts, so a slow network cannot cause a finding. */
static void check_clock(const survey_node_t *node, const survey_node_t *median, findings_t *findings)
{
    const long long skew_ms = node->clock_offset_ms - median->clock_offset_ms;
    const long long certain_ms = llabs(skew_ms) - (long long)(node->clock_error_ms + median->clock_error_ms);
    if (node->has_clock && certain_ms > SKEW_WARNING_MS)
        findings_add(findings, "clock_skew", certain_ms > SKEW_CRITICAL_MS ? SEVERITY_CRITICAL : SEVERITY_WARNING,
                     node_set_of(node->member.node_id),
                     "The clock of node %u is %.0f s %s the clock of node %u.\n"
                     "Synchronize the clocks with NTP. Skew makes keys expire early or late, and writes fail above "
                     "%d s.",
                     node->member.node_id, (double)llabs(skew_ms) / 1000, skew_ms > 0 ? "ahead of" : "behind",
                     median->member.node_id, SKEW_CRITICAL_MS / 1000);
}

static double percent_of(long long part, long long whole)
{
    return 100.0 * (double)part / (double)whole;
}

static void check_disk(uint16_t id, const json_t *resources, findings_t *findings)
{
    const long long available = number_of(resources, "disk_free_bytes"),
                    total = number_of(resources, "disk_total_bytes");
    if (total <= 0 || percent_of(available, total) >= DISK_WARNING_PERCENT)
        return;
    const severity_t severity =
        percent_of(available, total) < DISK_CRITICAL_PERCENT ? SEVERITY_CRITICAL : SEVERITY_WARNING;
    findings_add(findings, "disk_space", available >= DISK_AMPLE_BYTES ? SEVERITY_ADVICE : severity, node_set_of(id),
                 "The disk of node %u has only %s of %s free (%.1f%%).\n"
                 "Enlarge the disk, or delete data. A node with a full disk rejects writes.",
                 id, phrase_bytes(available).text, phrase_bytes(total).text, percent_of(available, total));
}

static void check_damage(uint16_t id, const json_t *resources, findings_t *findings)
{
    const long long count = number_of(resources, "damaged_documents");
    if (count > 0)
        findings_add(findings, "damaged_documents", SEVERITY_CRITICAL, node_set_of(id),
                     "Node %u has found %s with a wrong checksum, and has no intact copy from another replica yet.\n"
                     "Start the replicas that are down. If the finding remains, run datacake verify on node %u.",
                     id, phrase_count(count, "document").text, id);
    else if (number_of(resources, "damaged_snapshots") > 0)
        findings_add(findings, "damaged_documents", SEVERITY_WARNING, node_set_of(id),
                     "The last backup of node %u has failed, because it found a document with a wrong checksum.\n"
                     "Run datacake verify on node %u, and repeat the backup.",
                     id, id);
}

static void check_memory(uint16_t id, const json_t *resources, findings_t *findings)
{
    const long long used = number_of(resources, "memory_bytes"), limit = number_of(resources, "memory_limit_bytes");
    if (limit > 0 && percent_of(used, limit) > MEMORY_WARNING_PERCENT)
        findings_add(findings, "memory", SEVERITY_WARNING, node_set_of(id),
                     "Node %u uses %s of its memory limit of %s (%.0f%%).\n"
                     "Delete data, or raise the limit, which comes from --max-process-memory-mib, the container or "
                     "the machine.",
                     id, phrase_bytes(used).text, phrase_bytes(limit).text, percent_of(used, limit));
}

static void check_files(const survey_node_t *node, findings_t *findings)
{
    const json_t *resources = survey_section(node, "resources");
    const long long used = number_of(resources, "open_files"), limit = number_of(resources, "max_files");
    const long long wanted = number_of(survey_section(node, "configuration"), "wanted_files");
    const uint16_t id = node->member.node_id;
    if (limit > 0 && percent_of(used, limit) > FILES_WARNING_PERCENT)
        findings_add(findings, "open_files", SEVERITY_WARNING, node_set_of(id),
                     "Node %u has %lld open files, and its limit is %lld.\n"
                     "Look for clients that leak connections, or raise the limit (ulimit -n, LimitNOFILE=).",
                     id, used, limit);
    if (limit > 0 && limit < wanted)
        findings_add(findings, "file_limit", SEVERITY_ADVICE, node_set_of(id),
                     "Node %u may open only %lld files, so it accepts fewer connections than its flags allow.\n"
                     "Raise the limit to at least %lld (ulimit -n, LimitNOFILE=), and restart the node.",
                     id, limit, wanted);
}

/* A quota is a limit that a flag sets. It counts either connections or bytes. */
typedef struct quota_rule {
    const char *flag;
    bool counts_bytes;
    const char *subject, *action;
} quota_rule_t;

static const quota_rule_t quota_rules[] = {
    {"--max-connections", false, "The HTTP API", "Look for clients that leak connections, or raise --max-connections."},
    {"--redis-max-clients", false, "The Redis port",
     "Look for clients that leak connections, or raise --redis-max-clients."},
    {"--max-memory-mib", true, "The in-memory storage",
     "Delete data, or raise --max-memory-mib or --max-process-memory-mib. Writes fail at the limit."},
    {"--redis-maxmemory", true, "The data of the consistent Redis databases",
     "Delete keys, raise --redis-maxmemory, or enable eviction with --redis-maxmemory-policy."},
};

static void check_quota(const survey_node_t *node, const quota_rule_t *rule, findings_t *findings)
{
    const json_t *quota = json_object_get(survey_section(node, "quotas"), rule->flag);
    const long long used = number_of(quota, "used"), limit = number_of(quota, "limit");
    if (limit <= 0 || percent_of(used, limit) <= QUOTA_WARNING_PERCENT)
        return;
    const phrase_t amount = rule->counts_bytes ? phrase_bytes(limit) : phrase_count(limit, "connection");
    findings_add(findings, rule->counts_bytes ? "memory" : "connections", SEVERITY_WARNING,
                 node_set_of(node->member.node_id), "%s on node %u is at %.0f%% of its limit of %s.\n%s", rule->subject,
                 node->member.node_id, percent_of(used, limit), amount.text, rule->action);
}

static phrase_t phrase_duration(int64_t seconds)
{
    if (seconds >= 2 * DAY_S)
        return phrase_count(seconds / DAY_S, "day");
    return seconds >= 3600 ? phrase_count(seconds / 3600, "hour") : phrase_count(seconds / 60, "minute");
}

static void check_certificates(const survey_node_t *node, findings_t *findings)
{
    const char *flag;
    const json_t *value;
    json_object_foreach(survey_section(node, "certificates"), flag, value)
    {
        const long long left_s = json_integer_value(value);
        const bool has_expired = left_s <= 0;
        if (left_s < CERTIFICATE_WARNING_S)
            findings_add(findings, "certificate_expiry", has_expired ? SEVERITY_CRITICAL : SEVERITY_WARNING,
                         node_set_of(node->member.node_id),
                         "The certificate in %s of node %u %s %s%s.\n"
                         "Renew the certificate, and send SIGHUP to the node (systemctl reload datacake).",
                         flag, node->member.node_id, has_expired ? "expired" : "expires in",
                         phrase_duration(llabs(left_s)).text, has_expired ? " ago" : "");
    }
}

void check_machines(const survey_t *survey, findings_t *findings)
{
    const survey_node_t *median = find_median_clock(survey);
    SURVEY_FOR_EACH(node, survey)
    {
        if (median != NULL)
            check_clock(node, median, findings);
        check_disk(node->member.node_id, survey_section(node, "resources"), findings);
        check_damage(node->member.node_id, survey_section(node, "resources"), findings);
        check_memory(node->member.node_id, survey_section(node, "resources"), findings);
        check_files(node, findings);
        for (size_t i = 0; i < sizeof quota_rules / sizeof quota_rules[0]; i++)
            check_quota(node, &quota_rules[i], findings);
        check_certificates(node, findings);
    }
}
