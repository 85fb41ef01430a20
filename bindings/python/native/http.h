/* http.h gives a Python node the operator's endpoint. cffi reads this file too, so it has no directives. */

/* Returns NULL, or the Debian packages whose lack has left libdatacake-http out of this module. */
const char *endpoint_missing_packages(void);

/* Sets options->http, and returns its struct, or NULL if there is no memory. The strings must outlive the struct. */
void *endpoint_options_new(cake_instance_options_t *options, const char *address, const char *token_file);
void endpoint_options_free(void *http);

int endpoint_address(gate_t *gate, cake_instance_t *instance, char out[256]);
int endpoint_add_redis(gate_t *gate, cake_instance_t *instance, cake_redis_t *redis,
                       const cake_redis_options_t *options);
