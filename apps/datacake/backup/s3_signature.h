/* s3_signature.h signs requests with AWS Signature Version 4.
 *
 * libcurl can sign too, but its versions normalize a query in different ways. Version 8.14 signs a wrong query if a
 * prefix, a continuation token or an upload ID contains a plus sign. */
#ifndef DATACAKE_APP_BACKUP_S3_SIGNATURE_H
#define DATACAKE_APP_BACKUP_S3_SIGNATURE_H

#include "common/text.h"

typedef struct s3_signing {
    const char *method;
    /* The path and the query of the URL are percent-encoded, and the parameters of the query are sorted. */
    const char *url;
    /* Each header is a line "name:value\n". The names are in lowercase and sorted, and include host and x-amz-date. */
    const char *headers;
    const char *body_digest; /* This is the SHA-256 digest of the body in hexadecimal. */
    const char *time;        /* This is the value of x-amz-date, such as 20130524T000000Z. */
    const char *region, *key_id, *secret;
} s3_signing_t;

/* Returns the host of a URL that begins with a scheme, together with its port. */
cake_slice_t s3_host_of(const char *url);

/* Appends the value of the header Authorization. Without enough memory, the function sets out->failed. */
void s3_sign(const s3_signing_t *signing, text_t *out);

#endif
