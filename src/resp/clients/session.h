/* session.h: what commands about connections and the server share. */
#ifndef CAKE_RESP_SESSION_H
#define CAKE_RESP_SESSION_H

#include "resp/clients/client.h"

/* ---- session.c ----------------------------------------------------------------------------------------------------*/

void cake__run_ok(cake__resp_call_t *call);
/* These answer with an error, and return false. */
bool cake__arg_db(cake__resp_call_t *call, cake_slice_t word, unsigned *db);
bool cake__arg_name(cake__resp_call_t *call, cake_slice_t word, const char *what, char out[CAKE__CLIENT_NAME_MAX]);

/* ---- info.c -------------------------------------------------------------------------------------------------------*/

/* Returns false if INFO has to wait for one step, in which the first page of keys is counted. */
bool cake__info_prepare(const cake__resp_call_t *call);
/* Returns whether INFO includes a section with numbers from the leader of the consistent databases. */
bool cake__info_reports_dataset(const cake__resp_call_t *call);

/* ---- others.c -----------------------------------------------------------------------------------------------------*/

void cake__pause_end(void *server);
/* Splits "HOST:PORT" or "[HOST]:PORT" in place. The text becomes the host, and the result is the port. */
const char *cake__split_address(char *text);
/* Writes the address without its port and brackets. */
void cake__format_ip(const cake_addr_t *addr, char out[CAKE_ADDR_TEXT_MAX]);

/* ---- settings.c ---------------------------------------------------------------------------------------------------*/

/* If the command is a valid CONFIG SET, appends its settings of the consistent databases to the body of an item. */
void cake__config_list_shared(const cake__resp_call_t *call, cake__buf_t *body);
const char *cake__eviction_policy(const cake__resp_client_t *client);

#endif
