/* values.c reads and writes the values of flags. */
#include "datadir/settings/for_server.h"

#include "base/base.h"
#include "cluster/for_server.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define DOCUMENT_MAX_MIB 46u /* The store accepts 48 MiB in one call, including the keys of a batch. */

/* Returns the factor of the unit that follows the digits, or 0 if the flag has no such unit. */
static uint64_t factor_of(const char *name, const char *unit)
{
    static const struct {
        const char *ending, *unit;
        uint64_t factor;
    } units[] = {{"-mib", "m", 1},     {"-mib", "mb", 1},     {"-mib", "mib", 1}, {"-mib", "g", 1024},
                 {"-mib", "gb", 1024}, {"-mib", "gib", 1024}, {"-ms", "ms", 1},   {"-ms", "s", 1000},
                 {"-s", "s", 1},       {"-s", "m", 60},       {"ttl", "s", 1},    {"ttl", "m", 60},
                 {"ttl", "h", 3600},   {"ttl", "d", 86400}};
    const size_t len = strlen(name);
    for (size_t i = 0; i < CAKE_COUNT_OF(units); i++) {
        const size_t ending = strlen(units[i].ending);
        if (len >= ending && strcmp(name + len - ending, units[i].ending) == 0 && strcasecmp(unit, units[i].unit) == 0)
            return units[i].factor;
    }
    return *unit == 0;
}

int cake__flag_read_number(const char *name, const char *text, uint64_t least, uint64_t most, uint64_t *out)
{
    const size_t digits = strspn(text, "0123456789");
    const uint64_t factor = factor_of(name, text + digits);
    errno = 0;
    const uint64_t number = strtoull(text, NULL, 10);
    if (digits == 0 || digits > 20 || factor == 0 || errno != 0 || number > most / factor || number * factor < least)
        return -1;
    *out = number * factor;
    return 0;
}

static bool is_named(const cake__flag_t *flag, const char *name)
{
    CAKE_ASSERT(cake__flag_is_option(flag));
    return strcmp(flag->name, name) == 0;
}

static void limit_values(cake__cluster_options_t *options, uint64_t mib)
{
    options->max_value_bytes = (size_t)cake__min_u64(mib, DOCUMENT_MAX_MIB) << 20;
    options->port.max_string_bytes = mib << 20;
}

bool cake__flag_read_option(const cake__flag_t *flag, const char *text, cake__cluster_options_t *options,
                            char rule[CAKE__FLAG_RULE_TEXT])
{
    uint64_t number;
    if (is_named(flag, "acceptors")) {
        (void)snprintf(rule, CAKE__FLAG_RULE_TEXT, "auto or manual");
        if (strcasecmp(text, "auto") != 0 && strcasecmp(text, "manual") != 0)
            return false;
        options->has_manual_voters = strcasecmp(text, "manual") == 0;
        return true;
    }
    (void)snprintf(rule, CAKE__FLAG_RULE_TEXT, "a number from %llu to %llu", (unsigned long long)flag->least,
                   (unsigned long long)flag->most);
    if (cake__flag_read_number(flag->name, text, flag->least, flag->most, &number) != 0)
        return false;
    if (is_named(flag, "replace-after"))
        options->replace_after_ms = options->replace_replicas_after_ms = number * 1000;
    else if (is_named(flag, "max-tombstones"))
        options->max_tombstones = number;
    else if (is_named(flag, "keyspace-move-mib"))
        options->move_bytes_per_s = number << 20;
    else if (is_named(flag, "redis-script-timeout-ms"))
        options->port.script_timeout_ms = number;
    else
        limit_values(options, number);
    return true;
}

void cake__flag_format_option(const cake__flag_t *flag, const cake__cluster_options_t *options,
                              char out[CAKE__FLAG_RULE_TEXT])
{
    if (is_named(flag, "acceptors"))
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%s", options->has_manual_voters ? "manual" : "auto");
    else if (is_named(flag, "max-tombstones"))
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%llu", (unsigned long long)options->max_tombstones);
    else if (is_named(flag, "keyspace-move-mib"))
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%.10g", (double)options->move_bytes_per_s / (1u << 20));
    else if (is_named(flag, "max-value-mib"))
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%.10g", (double)options->max_value_bytes / (1u << 20));
    else if (is_named(flag, "redis-script-timeout-ms"))
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%llu", (unsigned long long)options->port.script_timeout_ms);
    else if (options->replace_after_ms != 0)
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%.10g", (double)options->replace_after_ms / 1000);
    else
        (void)snprintf(out, CAKE__FLAG_RULE_TEXT, "%s", flag->fallback);
}
