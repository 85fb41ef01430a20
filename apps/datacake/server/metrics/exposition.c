/* exposition.c implements exposition.h. */
#include "server/metrics/exposition.h"

#include <inttypes.h>

/* The library's buckets below 2^4 microseconds are merged, because each bucket costs Prometheus a time series. */
#define FIRST_BUCKET 4u
#define BOUND_COUNT  (CAKE_HISTOGRAM_BUCKETS - 1 - FIRST_BUCKET)

static void write_header(text_t *text, const char *name, const char *type, const char *help)
{
    text_printf(text, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
}

/* A double holds every integer up to 2^53 exactly, and Prometheus itself stores doubles. */
static void write_sample(text_t *text, const char *name, const char *suffix, const char *labels, double value)
{
    if (labels[0] == '\0')
        text_printf(text, "%s%s %.15g\n", name, suffix, value);
    else
        text_printf(text, "%s%s{%s} %.15g\n", name, suffix, labels, value);
}

void expose_family(text_t *text, const char *name, const char *help)
{
    const char *suffix = strrchr(name, '_');
    write_header(text, name, suffix != NULL && strcmp(suffix, "_total") == 0 ? "counter" : "gauge", help);
}

void expose_sample(text_t *text, const char *name, const char *labels, double value)
{
    write_sample(text, name, "", labels, value);
}

void expose_metric(text_t *text, const char *name, const char *help, double value)
{
    expose_family(text, name, help);
    expose_sample(text, name, "", value);
}

void expose_collected(text_t *text, text_t *samples)
{
    text_append(text, samples->data, samples->len);
    text->failed |= samples->failed;
    text_free(samples);
}

void expose_histogram_family(text_t *text, const char *name, const char *help)
{
    write_header(text, name, "histogram", help);
}

void expose_buckets(text_t *text, const char *name, const char *labels, const uint32_t *bounds_us, size_t bound_count,
                    const uint64_t *counts, double sum_s)
{
    const char *comma = labels[0] == '\0' ? "" : ",";
    uint64_t total = 0;
    for (size_t i = 0; i < bound_count; i++) {
        total += counts[i];
        text_printf(text, "%s_bucket{%s%sle=\"%.7g\"} %" PRIu64 "\n", name, labels, comma, bounds_us[i] / 1e6, total);
    }
    total += counts[bound_count];
    text_printf(text, "%s_bucket{%s%sle=\"+Inf\"} %" PRIu64 "\n", name, labels, comma, total);
    write_sample(text, name, "_sum", labels, sum_s);
    write_sample(text, name, "_count", labels, (double)total);
}

void expose_histogram(text_t *text, const char *name, const char *labels, const cake_histogram_t *histogram)
{
    uint32_t bounds_us[BOUND_COUNT];
    uint64_t counts[BOUND_COUNT + 1] = {0};
    for (unsigned i = 0; i < BOUND_COUNT; i++)
        bounds_us[i] = 1u << (FIRST_BUCKET + i);
    for (unsigned i = 0; i < CAKE_HISTOGRAM_BUCKETS; i++)
        counts[i < FIRST_BUCKET ? 0 : i - FIRST_BUCKET] += histogram->counts[i];
    expose_buckets(text, name, labels, bounds_us, BOUND_COUNT, counts, (double)histogram->sum_ns / 1e9);
}

void labels_add(text_t *labels, const char *name, const char *value)
{
    text_printf(labels, "%s%s=\"", labels->len > 0 ? "," : "", name);
    for (const char *at = value; *at != '\0'; at++) {
        if (*at == '"' || *at == '\\' || *at == '\n')
            text_add(labels, "\\");
        text_append(labels, *at == '\n' ? "n" : at, 1);
    }
    text_add(labels, "\"");
}
