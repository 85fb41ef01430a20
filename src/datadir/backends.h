/* backends.h opens the storage backends of a data directory. Each function returns 0 or an error of a backend. */
#ifndef CAKE_DATADIR_BACKENDS_H
#define CAKE_DATADIR_BACKENDS_H

#include <datacake/group.h>

typedef struct cake__backend_options {
    const char *kind; /* The kind is "sqlite" or "lmdb". */
    unsigned lanes;
    bool shrinks;
    bool omits_checksums;
    const cake_log_t *log;
} cake__backend_options_t;

/* Opens the backend of the store or the registers. */
int cake__open_backend(cake__backend_options_t options, const char *path, cake_storage_t **out);

/* Opens the backend of the registers, and verifies all of its rows. After an error, *out is NULL. */
int cake__open_register_backend(cake__backend_options_t options, const char *path, cake_storage_t **out);

/* Sets options->wal and options->snapshots, which are in memory if dir is NULL. After an error, both are NULL. */
int cake__open_group_backends(const char *dir, const cake_log_t *log, cake_groups_options_t *options);

#endif
