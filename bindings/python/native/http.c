/* http.c implements http.h. It is compiled as a part of the module that generate.py makes. If the build defines
 * MISSING_HTTP_PACKAGES, Python calls only endpoint_missing_packages. */
#include <datacake/datacake.h>
#include <datacake/http.h>

#include <stdio.h>
#include <stdlib.h>

#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#include "http.h"

#ifdef MISSING_HTTP_PACKAGES
#define cake_http_get_library()                       NULL
#define cake_http_address(instance)                   ""
#define cake_http_add_redis(instance, redis, options) CAKE_EINVAL
#else
#define MISSING_HTTP_PACKAGES NULL
#endif

const char *endpoint_missing_packages(void)
{
    return MISSING_HTTP_PACKAGES;
}

void *endpoint_options_new(cake_instance_options_t *options, const char *address, const char *token_file)
{
    cake_http_options_t *http = malloc(sizeof *http);
    if (http == NULL)
        return NULL;
    *http = (cake_http_options_t)CAKE_HTTP_OPTIONS_INIT;
    http->address = address;
    http->token_file = token_file;
    options->http = http;
    return http;
}

void endpoint_options_free(void *http)
{
    free(http);
}

int endpoint_address(gate_t *gate, cake_instance_t *instance, char out[256])
{
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    snprintf(out, 256, "%s", cake_http_address(instance));
    gate_count(gate, -1);
    return 0;
}

int endpoint_add_redis(gate_t *gate, cake_instance_t *instance, cake_redis_t *redis,
                       const cake_redis_options_t *options)
{
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    const int err = cake_http_add_redis(instance, redis, options);
    gate_count(gate, -1);
    return err;
}
