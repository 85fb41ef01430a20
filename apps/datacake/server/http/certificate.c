/* http/certificate.c: see http/certificate.h. */
#include "server/http/certificate.h"

#include "input/plain.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <datacake/base.h>

#define PEM_MAX (1u << 20)

/* NULL: message says why. */
static char *read_text(const char *path, char message[PLAIN_MESSAGE_MAX])
{
    text_t text = TEXT_INIT(0);
    if (plain_read_file(path, PEM_MAX, &text, message) == 0 && text.len > 0)
        return text.data;
    if (text.len == 0 && message[0] == 0)
        snprintf(message, PLAIN_MESSAGE_MAX, "both files must be in PEM format");
    text_free(&text);
    return NULL;
}

static int refuse_password(char *out, int size, int is_writing, void *was_asked)
{
    *(bool *)was_asked = true;
    return -1;
}

static SSL_CTX *new_context(void)
{
    SSL_CTX *context = SSL_CTX_new(TLS_server_method());
    if (context == NULL)
        return NULL;
    SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
    SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    /* Those of TLS 1.3 come unasked: a client that sends and closes with them unread resets what it has sent. */
    SSL_CTX_set_num_tickets(context, 0);
    SSL_CTX_set_security_level(context, 1); /* whether a certificate is strong enough is for its clients to say */
    return context;
}

static bool add_chain(SSL_CTX *context, BIO *chain)
{
    for (X509 *next; (next = PEM_read_bio_X509(chain, NULL, NULL, NULL)) != NULL;) {
        if (SSL_CTX_add0_chain_cert(context, next) != 1) {
            X509_free(next);
            return false;
        }
    }
    return true;
}

/* NULL: they belong together, and the context has them. */
static const char *use(SSL_CTX *context, const char *chain_pem, const char *key_pem)
{
    bool is_encrypted = false;
    BIO *chain = BIO_new_mem_buf(chain_pem, -1), *text = BIO_new_mem_buf(key_pem, -1);
    X509 *first = chain == NULL ? NULL : PEM_read_bio_X509(chain, NULL, NULL, NULL);
    EVP_PKEY *key = text == NULL ? NULL : PEM_read_bio_PrivateKey(text, NULL, refuse_password, &is_encrypted);
    const char *fault = NULL;
    if (is_encrypted)
        fault = "the key is encrypted; use a key without a passphrase";
    else if (first == NULL || key == NULL)
        fault = "both files must be in PEM format";
    else if (X509_check_private_key(first, key) != 1)
        fault = "the key does not match the certificate";
    else if (SSL_CTX_use_certificate(context, first) != 1 || SSL_CTX_use_PrivateKey(context, key) != 1 ||
             !add_chain(context, chain))
        fault = "a key or signature is too weak, or of a type that TLS does not support";
    ERR_clear_error();
    EVP_PKEY_free(key);
    X509_free(first);
    BIO_free(text);
    BIO_free(chain);
    return fault;
}

int http_certificate_read(const char *chain_file, const char *key_file, SSL_CTX **out, char *message, size_t size)
{
    char reason[PLAIN_MESSAGE_MAX] = "";
    char *chain = read_text(chain_file, reason), *key = chain == NULL ? NULL : read_text(key_file, reason);
    *out = new_context();
    const char *fault = key == NULL ? reason : *out == NULL ? "out of memory" : use(*out, chain, key);
    if (key != NULL)
        explicit_bzero(key, strlen(key));
    free(key);
    free(chain);
    if (fault == NULL)
        return 0;
    snprintf(message, size, "cannot enable HTTPS with the certificate in %s and the key in %s: %s", chain_file,
             key_file, fault);
    SSL_CTX_free(*out);
    *out = NULL;
    return CAKE_EINVAL;
}

int certificate_days(const char *file)
{
    char message[PLAIN_MESSAGE_MAX];
    char *text = read_text(file, message);
    BIO *chain = text == NULL ? NULL : BIO_new_mem_buf(text, -1);
    X509 *first = chain == NULL ? NULL : PEM_read_bio_X509(chain, NULL, NULL, NULL);
    int days = INT_MAX, seconds = 0;
    if (first == NULL || ASN1_TIME_diff(&days, &seconds, NULL, X509_get0_notAfter(first)) != 1)
        days = INT_MAX;
    else if (days == 0 && seconds < 0)
        days = -1;
    ERR_clear_error();
    X509_free(first);
    BIO_free(chain);
    free(text);
    return days;
}

int64_t certificate_expiry(const char *file)
{
    char message[PLAIN_MESSAGE_MAX] = "";
    char *text = read_text(file, message);
    BIO *chain = text == NULL ? NULL : BIO_new_mem_buf(text, -1);
    int64_t earliest = 0;
    for (X509 *next; chain != NULL && (next = PEM_read_bio_X509(chain, NULL, NULL, NULL)) != NULL; X509_free(next)) {
        struct tm date;
        const int64_t expiry = ASN1_TIME_to_tm(X509_get0_notAfter(next), &date) == 1 ? timegm(&date) : 0;
        if (expiry > 0 && (earliest == 0 || expiry < earliest))
            earliest = expiry;
    }
    ERR_clear_error();
    BIO_free(chain);
    if (text != NULL)
        explicit_bzero(text, strlen(text)); /* The file may also contain the private key. */
    free(text);
    return earliest;
}
