/* findings.c implements findings.h. */
#include "diagnosis/findings.h"

#include <inttypes.h>
#include <stdio.h>

#define NAMED_NODES_MAX 8u

/* The IDs stay sorted, because a group lists its members in the order in which they have joined. */
void node_set_add(node_set_t *set, uint16_t id)
{
    if (set->count < NODE_SET_MAX) {
        size_t at = set->count;
        for (; at > 0 && set->ids[at - 1] > id; at--)
            set->ids[at] = set->ids[at - 1];
        set->ids[at] = id;
    }
    set->count++;
}

node_set_t node_set_of(uint16_t id)
{
    return (node_set_t){.ids = {id}, .count = 1};
}

phrase_t phrase_nodes(const node_set_t *set)
{
    phrase_t phrase;
    size_t len = (size_t)snprintf(phrase.text, sizeof phrase.text, "node%s", set->count == 1 ? "" : "s");
    for (size_t i = 0; i < set->count && i < NAMED_NODES_MAX; i++) {
        const char *separator = i + 1 == set->count ? " and " : ", ";
        len += (size_t)snprintf(phrase.text + len, sizeof phrase.text - len, "%s%u", i == 0 ? " " : separator,
                                set->ids[i]);
    }
    if (set->count > NAMED_NODES_MAX)
        snprintf(phrase.text + len, sizeof phrase.text - len, " and %zu more", set->count - NAMED_NODES_MAX);
    return phrase;
}

phrase_t phrase_bytes(int64_t bytes)
{
    const bool is_large = bytes >= INT64_C(1) << 30;
    phrase_t phrase;
    snprintf(phrase.text, sizeof phrase.text, "%.1f %s", (double)bytes / (is_large ? 1 << 30 : 1 << 20),
             is_large ? "GiB" : "MiB");
    return phrase;
}

const char *severity_name(cake_severity_t severity)
{
    static const char *const names[SEVERITY_COUNT] = {"critical", "warning", "advice"};
    return names[severity];
}

static json_t *create_finding(const char *check, severity_t severity, const node_set_t *nodes, const text_t *text)
{
    const char *line_break = text->failed ? NULL : strrchr(text->data, '\n');
    if (line_break == NULL)
        return NULL;
    json_t *ids = json_array();
    for (size_t i = 0; i < nodes->count && i < NODE_SET_MAX; i++)
        json_array_append_new(ids, json_integer(nodes->ids[i]));
    return json_pack("{s:s,s:s,s:o,s:s%,s:s}", "check", check, "severity", severity_name((cake_severity_t)severity),
                     "nodes", ids, "message", text->data, (size_t)(line_break - text->data), "action", line_break + 1);
}

void findings_add(findings_t *findings, const char *check, severity_t severity, node_set_t nodes, const char *format,
                  ...)
{
    text_t text = TEXT_INIT(0);
    va_list list;
    va_start(list, format);
    text_vprintf(&text, format, list);
    va_end(list);
    if (findings->by_severity[severity] == NULL)
        findings->by_severity[severity] = json_array();
    if (json_array_append_new(findings->by_severity[severity], create_finding(check, severity, &nodes, &text)) != 0)
        findings->has_failed = true;
    text_free(&text);
}

json_t *findings_finish(findings_t *findings)
{
    json_t *all = json_array();
    for (size_t i = 0; i < SEVERITY_COUNT; i++) {
        if (findings->by_severity[i] != NULL && json_array_extend(all, findings->by_severity[i]) != 0)
            findings->has_failed = true;
        json_decref(findings->by_severity[i]);
    }
    if (!findings->has_failed)
        return all;
    json_decref(all);
    return NULL;
}
