/* digest.h computes SHA-256 digests in hexadecimal. A failure is remembered, so only the last call needs a check. */
#ifndef CAKE_DATADIR_DIGEST_H
#define CAKE_DATADIR_DIGEST_H

#include <stdbool.h>
#include <stdio.h>

#include <openssl/evp.h>
#include <openssl/sha.h>

#define CAKE__DIGEST_LEN ((size_t)2 * SHA256_DIGEST_LENGTH)

typedef struct cake__digest {
    EVP_MD_CTX *context;
    bool is_valid;
} cake__digest_t;

static inline cake__digest_t cake__digest_begin(void)
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    return (cake__digest_t){context, context != NULL && EVP_DigestInit_ex(context, EVP_sha256(), NULL) == 1};
}

static inline void cake__digest_add(cake__digest_t *digest, const void *data, size_t len)
{
    digest->is_valid = digest->is_valid && EVP_DigestUpdate(digest->context, data, len) == 1;
}

/* Frees the digest. Returns false if the process has run out of memory. */
static inline bool cake__digest_end(cake__digest_t *digest, char hex[CAKE__DIGEST_LEN + 1])
{
    unsigned char bytes[SHA256_DIGEST_LENGTH] = {0};
    const bool is_valid = digest->is_valid && EVP_DigestFinal_ex(digest->context, bytes, NULL) == 1;
    EVP_MD_CTX_free(digest->context);
    for (size_t i = 0; i < sizeof bytes; i++)
        snprintf(hex + 2 * i, 3, "%02x", bytes[i]);
    return is_valid;
}

#endif
