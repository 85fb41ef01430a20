/* http/certificate.h: the certificate of the REST side, if it speaks HTTPS. */
#ifndef DATACAKE_APP_HTTP_CERTIFICATE_H
#define DATACAKE_APP_HTTP_CERTIFICATE_H

#include <stddef.h>
#include <stdint.h>

#include <openssl/types.h>

/* From files in PEM: the certificate, then those between it and its authority; and its key. SSL_CTX_free ends it.
 * CAKE_EINVAL: then message says why, in one line. */
int http_certificate_read(const char *chain_file, const char *key_file, SSL_CTX **out, char *message, size_t size);
/* Days until the first certificate in a file of PEM ends, below 0 if it has; INT_MAX: none can be read. */
int certificate_days(const char *file);
/* Returns the earliest expiry time of the certificates in a PEM file, in seconds since the Unix epoch, or 0 if the file
 * contains no readable certificate. */
int64_t certificate_expiry(const char *file);

#endif
