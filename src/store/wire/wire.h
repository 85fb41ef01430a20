/* wire.h: heads and operations as they travel. */
#ifndef CAKE_STORE_WIRE_H
#define CAKE_STORE_WIRE_H

#include "store/documents/task.h"
#include "store/store.h"

void cake__put_operation(cake__buf_t *out, const cake_record_t *record, const cake__value_t *value);
int cake__put_row(cake__buf_t *out, const cake_row_t *row); /* its actor, then the operation */
/* Key and value borrow from the bytes that are read. actor is that of the unit; in chunks, the one named last. */
void cake__get_operation(cake__reader_t *reader, uint64_t actor, cake_record_t *record, cake__value_t *value);
/* The same but for the id, which takes a digest if the key is long. */
void cake__get_operation_no_id(cake__reader_t *reader, uint64_t actor, cake_record_t *record, cake__value_t *value);
typedef struct cake__hail {
    uint16_t node_id;
    uint64_t actor, digest;
    cake_hlc_t newest; /* the sender's last stamp; 0: it does not tell it */
    uint32_t registry;
    bool is_joined, is_alone, reads_packed, sees_new, tells_version, leads, refuses;
} cake__hail_t; /* what every message of the store begins with */
void cake__put_hail(cake_store_t *store, cake__buf_t *out);
/* Ends a message that acknowledges writes with this node's last stamp (stamps.h), which cake__get_hail takes off again.
 * It begins with head and ends with tail, which may be one. Version 0.1.0 overlooks that in a pulse, and only there. */
void cake__put_newest(cake_store_t *store, cake__buf_t *head, cake__buf_t *tail);
/* CAKE_EPARSE, CAKE_EVERSION; CAKE_EBUSY: from another process than the one that membership knows by this id;
 * CAKE_EDUPLICATE: this node itself is a duplicate */
int cake__get_hail(cake_store_t *store, cake__reader_t *reader, cake__hail_t *out);
/* Read the hail of a whole message; *reader is then behind it. Errors as above; also CAKE_ECLOSED for a request, and
 * for an answer the error that it brings. */
int cake__open_request(cake_store_t *store, cake_rpc_call_t *call, cake__reader_t *reader, cake__hail_t *hail);
int cake__open_answer(cake_store_t *store, uint16_t node_id, const cake_reply_t *reply, cake__reader_t *reader,
                      cake__hail_t *hail);
/* Ends a call with what out holds, or with err or the error of out, and frees out. */
void cake__end_request(cake_rpc_call_t *call, int err, cake__buf_t *out);

#endif
