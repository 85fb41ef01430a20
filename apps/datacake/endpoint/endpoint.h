/* endpoint.h declares the state of <datacake/http.h>, which runs the routes of the server for a program.
 *
 *   endpoint.c   reads the options, and opens and closes the endpoint    program_host.c   implements admin/host.h */
#ifndef DATACAKE_APP_ENDPOINT_ENDPOINT_H
#define DATACAKE_APP_ENDPOINT_ENDPOINT_H

#include "datadir/endpoint.h"
#include "server/admin/diagnosis.h"
#include "server/admin/host.h"

/* The member `arg` of the HTTP server's options points to this struct. */
typedef struct endpoint {
    cake__instance_t *instance;
    cake__node_setup_t node;
    http_t *http;
    log_t log;
    diagnosis_t diagnosis;
    mode_record_t modes;             /* A program never converts a database, so the record stays empty. */
    redis_modes_t *kept_modes;       /* The list has the modes without and with a Redis port. */
    char address[HTTPD_ADDRESS_MAX]; /* The address is empty if the endpoint has no port. */
    const char *names[2];            /* The list has given_address. */
    /* These are copies of options, and may be NULL. */
    char *given_address, *token_file, *cert_file, *key_file, *redis_policy, *redis_cert_file;
} endpoint_t;

extern const http_host_t program_host;

#endif
