/* http/consistent.h: the routes of the consistent Redis databases, which are addressed by their keyspaces.
 *
 *   http/consistent.c    single keys, and what all routes share      http/consistent_scan.c   listings
 *   http/transaction.c   transactions                                http/bulk.c              imports */
#ifndef DATACAKE_APP_HTTP_CONSISTENT_H
#define DATACAKE_APP_HTTP_CONSISTENT_H

#include "server/http/request.h"

/* Sets request->is_consistent and request->db. Refuses a route that would use a merging keyspace instead. */
void consistent_check_keyspace(request_t *request);
/* Refuses the request if a consistent database has this keyspace, because its keys are not in the store. */
void consistent_refuse_sharding(request_t *request, const char *keyspace);
/* Returns an array of the consistent keyspaces that the user may see, or NULL if there is no memory. */
json_t *consistent_list_keyspaces(const request_t *request);
/* Starts a transaction for a suspended request. The request resumes with request->answer.err and request->result. */
void consistent_submit(request_t *request, const cake_consistent_condition_t *conditions, size_t condition_count,
                       const cake_consistent_operation_t *operations, size_t operation_count);
/* Responds with the error of that transaction. */
httpd_next_t consistent_answer_error(request_t *request);
/* Appends an entry as a JSON object. A string has its value if has_value is true. */
void consistent_add_entry(text_t *text, const cake_consistent_entry_t *entry, bool has_value);

/* Refuses the request unless its keyspace is that of a consistent database. */
void consistent_begin(request_t *request);
void consistent_begin_with_body(request_t *request);
httpd_next_t consistent_get(request_t *request);
httpd_next_t consistent_change(request_t *request); /* This function serves PUT and DELETE. */
httpd_next_t consistent_scan(request_t *request);
void consistent_end_scan(request_t *request);
httpd_next_t consistent_transact(request_t *request);
void consistent_end_transaction(request_t *request);

#endif
