/* output_limits.h: the value of the setting client-output-buffer-limit. protection.c enforces the limits. */
#ifndef CAKE_RESP_SERVER_OUTPUT_LIMITS_H
#define CAKE_RESP_SERVER_OUTPUT_LIMITS_H

#include "base/bytes.h"

#define CAKE__OUTPUT_LIMITS_TEXT 256u

typedef enum cake__output_class {
    CAKE__OUTPUT_NORMAL,
    CAKE__OUTPUT_REPLICA, /* No client has this class, but configurations of Redis usually name it. */
    CAKE__OUTPUT_PUBSUB,
    CAKE__OUTPUT_CLASSES
} cake__output_class_t;

/* A size of 0 means that there is no such limit. */
typedef struct cake__output_limit {
    uint64_t hard_bytes;
    uint64_t soft_bytes;
    uint64_t soft_s; /* A client may stay above soft_bytes for this long. */
} cake__output_limit_t;

typedef struct cake__output_limits {
    cake__output_limit_t of[CAKE__OUTPUT_CLASSES];
} cake__output_limits_t;

/* The defaults are those of Redis. */
cake__output_limits_t cake__output_limits_default(void);
/* Changes the classes that the text names, and returns NULL. For a bad text, returns the reason and changes nothing. */
const char *cake__output_limits_parse(cake_slice_t text, cake__output_limits_t *limits);
void cake__output_limits_format(const cake__output_limits_t *limits, char out[CAKE__OUTPUT_LIMITS_TEXT]);

#endif
