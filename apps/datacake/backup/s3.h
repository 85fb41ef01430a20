/* s3.h is the client for S3-compatible storage. Its functions report errors as location.h describes.
 *
 *   s3_settings.c  reads the credentials    s3_request.c  sends one request    s3.c  has the operations
 *   s3_signature.h signs a request */
#ifndef DATACAKE_APP_BACKUP_S3_H
#define DATACAKE_APP_BACKUP_S3_H

#include "backup/location.h"

#define S3_VALUE_MAX 4096u

typedef enum s3_setting {
    S3_KEY_ID,
    S3_SECRET,
    S3_SESSION_TOKEN,
    S3_REGION,
    S3_ENDPOINT,
    S3_CA_FILE,
    S3_SETTINGS
} s3_setting_t;

typedef struct s3_client {
    /* A setting that is not set is an empty string. */
    char settings[S3_SETTINGS][S3_VALUE_MAX];
    char bucket[256];
    /* The prefix is empty, or ends with a slash. */
    char prefix[LOCATION_PATH_MAX];
    /* The URL of the bucket has no final slash. */
    char url[S3_VALUE_MAX + 512];
    /* The handle of libcurl keeps the connection open. The first request creates the handle. */
    void *curl;
    bool has_responded; /* A later failure to connect is an outage, and not a wrong address. */
} s3_client_t;

typedef struct s3_request {
    const char *method;
    /* The name of the file is NULL in a request for the bucket. */
    const char *name;
    /* The query may be NULL. It is signed as it is, so the parameters must be sorted and percent-encoded, and each
     * parameter needs an equals sign. */
    const char *query;
    const char *body;
    size_t body_len;
    /* The sink receives the body of a successful response. Without a sink, the body is XML or empty. */
    location_sink_fn sink;
    /* This optional function receives each XML element of a successful response, at the element's end. */
    int (*element)(void *arg, const char *name, const char *text);
    void *arg;
    /* A cleanup runs even after a cancellation, and has one short attempt. */
    bool is_cleanup;
    /* The request joins the parts of an upload. */
    bool is_completion;
    /* s3_send sets this member to the ETag header of the response. */
    char etag[256];
} s3_request_t;

extern const location_ops_t s3_ops;

/* Sets location->s3 from location->path and the environment. */
int s3_client_open(location_t *location);
/* Reads the credentials file again, and returns whether the credentials have changed. */
bool s3_client_renew(location_t *location);
/* Frees the client, which may be NULL. */
void s3_client_close(s3_client_t *client);

/* Returns the size of the part of an upload that has this number, counting from 1. */
uint64_t s3_part_bytes(location_size_t size, unsigned number);

/* Signs and sends a request. Temporary failures are retried, and an interrupted download is resumed. */
int s3_send(location_t *location, s3_request_t *request);

#endif
