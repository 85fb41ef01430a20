/* exposition.h writes metrics in the Prometheus text format.
 *
 * A family is a name with its help text and type, followed by any number of samples. `labels` is the text between the
 * braces of a sample, such as peer="2", or an empty string. */
#ifndef DATACAKE_APP_EXPOSITION_H
#define DATACAKE_APP_EXPOSITION_H

#include "common/text.h"

#include <datacake/store.h>

/* Starts a family. A name that ends in "_total" is a counter, and any other name is a gauge. */
void expose_family(text_t *text, const char *name, const char *help);
void expose_sample(text_t *text, const char *name, const char *labels, double value);
/* Writes a family that has one sample without labels. */
void expose_metric(text_t *text, const char *name, const char *help, double value);
/* Appends samples that were collected in a text of their own, and frees that text. */
void expose_collected(text_t *text, text_t *samples);

void expose_histogram_family(text_t *text, const char *name, const char *help);
/* Writes the samples of a histogram. counts[i] is the number of durations that are above bounds_us[i - 1] and at most
 * bounds_us[i]. counts has one more element than bounds_us, for the durations above all bounds. */
void expose_buckets(text_t *text, const char *name, const char *labels, const uint32_t *bounds_us, size_t bound_count,
                    const uint64_t *counts, double sum_s);
/* Works like expose_buckets, for a histogram of the library. */
void expose_histogram(text_t *text, const char *name, const char *labels, const cake_histogram_t *histogram);

/* Appends name="value" to a list of labels, and escapes the value. */
void labels_add(text_t *labels, const char *name, const char *value);

#endif
