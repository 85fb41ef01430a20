/* figures.h lists the numbers of the store and of the registers that both GET /status and GET /metrics report. */
#ifndef DATACAKE_APP_FIGURES_H
#define DATACAKE_APP_FIGURES_H

#include <stddef.h>
#include <stdint.h>

/* This struct describes one member of a struct of statistics. */
typedef struct figure {
    const char *name;   /* This is the name of the member, and its name in /status. */
    const char *metric; /* This is the name in /metrics. */
    const char *help;
    size_t offset;
} figure_t;

/* This table describes cake_store_stats_t. */
extern const figure_t store_figures[];
extern const size_t store_figure_count;

/* This table describes cake_registers_state_t. */
extern const figure_t register_figures[];
extern const size_t register_figure_count;

uint64_t figure_in(const void *stats, const figure_t *figure);

#endif
