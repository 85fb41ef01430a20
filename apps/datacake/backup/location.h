/* location.h stores files in a directory or below a prefix of an S3 bucket. Both kinds have the same operations.
 *
 * All calls block. Each function and callback that returns an int returns 0, or sets `message` and returns an exit
 * status. Nothing is printed, so that the server can put the message into its log. */
#ifndef DATACAKE_APP_BACKUP_LOCATION_H
#define DATACAKE_APP_BACKUP_LOCATION_H

#include "command.h"

#define LOCATION_PATH_MAX    800u
#define LOCATION_NAME_MAX    128u
#define LOCATION_MESSAGE_MAX 2048u

typedef struct location location_t;

/* A source provides the next *len bytes of a file, and reduces *len only at the end. A sink consumes the next bytes. */
typedef int (*location_source_fn)(void *arg, char *out, size_t *len);
typedef int (*location_sink_fn)(void *arg, const char *data, size_t len);
typedef int (*location_found_fn)(void *arg, const char *name, uint64_t size);

/* A file will have at least this many bytes. */
typedef struct location_size {
    uint64_t bytes;
    bool is_exact;
} location_size_t;

typedef struct location_ops {
    /* Creates a durable file. A failure can leave a part of the file. */
    int (*put)(location_t *location, const char *name, location_size_t size, location_source_fn source, void *arg);
    int (*get)(location_t *location, const char *name, location_sink_fn sink, void *arg);
    /* Reports the files whose names have the prefix, without those in subdirectories. */
    int (*list)(location_t *location, const char *prefix, location_found_fn found, void *arg);
    /* Deletes a file. A missing file is no error. */
    int (*remove)(location_t *location, const char *name);
} location_ops_t;

struct location {
    const location_ops_t *ops;
    /* The path is DIR or s3://BUCKET/PREFIX, without a final slash. */
    char path[LOCATION_PATH_MAX];
    /* The client is NULL for a directory. */
    struct s3_client *s3;
    /* If this optional function returns true, the running operation fails within about a second. */
    bool (*is_canceled)(void *arg);
    /* This optional function learns why an operation that still continues is slow. */
    void (*on_delay)(void *arg, const char *message);
    void *arg;
    char message[LOCATION_MESSAGE_MAX];
};

bool location_is_url(const char *path);

/* Checks the path and reads the credentials, but contacts nothing. Call location_close in any case. */
int location_open(location_t *location, const char *path);
void location_close(location_t *location);

/* Sets the message, and returns the status. */
int location_fail(location_t *location, int status, const char *format, ...) __attribute__((format(printf, 3, 4)));
/* Fails if the owner has canceled the operation. */
int location_check_canceled(location_t *location);

#endif
