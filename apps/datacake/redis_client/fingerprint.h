/* fingerprint.h summarizes a key, so that two servers can be compared whatever their encodings and their order of
 * elements are.
 *
 * The two servers do not expire a key at the same instant. A key or field that expires before the *horizon*, which is
 * shortly after the comparison, may therefore be missing on either server. */
#ifndef DATACAKE_APP_REDIS_CLIENT_FINGERPRINT_H
#define DATACAKE_APP_REDIS_CLIENT_FINGERPRINT_H

#include "redis_client/keys.h"

typedef struct fingerprint {
    uint64_t elements; /* This is 0 if the key does not exist. */
    uint64_t hash;
    uint64_t expires_ms; /* This is 0 if the key has no TTL. */
} fingerprint_t;

/* Summarizes a reply to key_queue_read, and leaves expires_ms zero. A dump has its own type, so `type` applies only to
 * the other forms. Returns 0, or an error of cake_rdb_dump_visit. */
int fingerprint_value(const redisReply *value, value_form_t form, cake_rdb_type_t type, uint64_t horizon_ms,
                      fingerprint_t *out);

/* Adds the next elements of a key that is read in chunks. */
void fingerprint_add(fingerprint_t *fingerprint, cake_rdb_type_t type, const redisReply *chunk);

bool fingerprints_match(const fingerprint_t *first, const fingerprint_t *second, uint64_t horizon_ms);

#endif
