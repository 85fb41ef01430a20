/* digest.h computes SHA-256 digests in hexadecimal. A failure is remembered, so only digest_end needs a check. */
#ifndef DATACAKE_APP_BACKUP_DIGEST_H
#define DATACAKE_APP_BACKUP_DIGEST_H

#include <stdbool.h>
#include <stdio.h>

#include <openssl/evp.h>
#include <openssl/sha.h>

#define DIGEST_LEN ((size_t)2 * SHA256_DIGEST_LENGTH)

typedef struct digest {
    EVP_MD_CTX *context;
    bool is_valid;
} digest_t;

static inline digest_t digest_begin(void)
{
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    return (digest_t){context, context != NULL && EVP_DigestInit_ex(context, EVP_sha256(), NULL) == 1};
}

static inline void digest_add(digest_t *digest, const void *data, size_t len)
{
    digest->is_valid = digest->is_valid && EVP_DigestUpdate(digest->context, data, len) == 1;
}

/* Frees the digest. Returns false if the process has run out of memory. */
static inline bool digest_end(digest_t *digest, char hex[DIGEST_LEN + 1])
{
    unsigned char bytes[SHA256_DIGEST_LENGTH] = {0};
    const bool is_valid = digest->is_valid && EVP_DigestFinal_ex(digest->context, bytes, NULL) == 1;
    EVP_MD_CTX_free(digest->context);
    for (size_t i = 0; i < sizeof bytes; i++)
        snprintf(hex + 2 * i, 3, "%02x", bytes[i]);
    return is_valid;
}

#endif
