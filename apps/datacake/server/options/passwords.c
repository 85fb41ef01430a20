/* passwords.c implements passwords.h. A sealed ring is: format u8 | the wrapped ring, once for each credential. */
#include "server/options/passwords.h"

#include <sys/random.h>

#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>

/* The cluster key depends on these two values, so nodes with other values could not join. */
#define KEY_SALT       "datacake redis cluster key"
#define KEY_ITERATIONS 100000
#define WRAP_LABEL     "datacake password ring"
#define RING_FORMAT    1u
#define WRAPPED_BYTES  ((sizeof(password_ring_t) + 7) / 8 * 8 + 8)

_Static_assert(sizeof(password_ring_t) == 408, "The layout of the ring is a stored format.");

/* The slow hash makes it expensive to guess the password from recorded traffic or from a backup. */
bool credential_derive(const char *password, credential_t *out)
{
    uint8_t salt[CAKE_PASSWORD_SALT_LEN];
    *out = (credential_t){0};
    return getrandom(salt, sizeof salt, 0) == (ssize_t)sizeof salt &&
           cake_password_hash(cake_slice_str(password), salt, out->hash) == 0 &&
           password_to_rule(password, out->rule) &&
           PKCS5_PBKDF2_HMAC(password, (int)strlen(password), (const unsigned char *)KEY_SALT, sizeof KEY_SALT - 1,
                             KEY_ITERATIONS, EVP_sha256(), sizeof out->key, out->key) == 1;
}

int ring_find(const password_ring_t *ring, const credential_t *credential)
{
    for (int i = 0; i < ring->count; i++) {
        if (CRYPTO_memcmp(ring->credentials[i].key, credential->key, sizeof credential->key) == 0)
            return i;
    }
    return -1;
}

/* Wraps or unwraps the bytes, and returns the length of the result, or 0. `out` needs room for len + 16 bytes. */
static size_t run_key_wrap(const credential_t *credential, bool wraps, const void *in, size_t len, uint8_t *out)
{
    uint8_t key[32];
    int out_len = 0;
    EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
    const bool is_done = context != NULL &&
                         HMAC(EVP_sha256(), credential->key, sizeof credential->key, (const uint8_t *)WRAP_LABEL,
                              sizeof WRAP_LABEL - 1, key, NULL) != NULL &&
                         EVP_CipherInit_ex(context, EVP_aes_256_wrap_pad(), NULL, key, NULL, wraps) == 1 &&
                         EVP_CipherUpdate(context, out, &out_len, in, (int)len) == 1;
    EVP_CIPHER_CTX_free(context);
    explicit_bzero(key, sizeof key);
    return is_done && out_len > 0 ? (size_t)out_len : 0;
}

bool ring_seal(const password_ring_t *ring, text_t *out)
{
    uint8_t sealed[1 + RING_MAX * WRAPPED_BYTES + 16] = {RING_FORMAT};
    for (size_t i = 0; i < ring->count; i++) {
        if (run_key_wrap(&ring->credentials[i], true, ring, sizeof *ring, sealed + 1 + i * WRAPPED_BYTES) !=
            WRAPPED_BYTES)
            return false;
    }
    base64_encode(out, sealed, 1 + ring->count * WRAPPED_BYTES);
    return !out->failed;
}

static bool is_valid(const password_ring_t *ring)
{
    bool is = ring->count <= RING_MAX && ring->previous < ring->count;
    for (const credential_t *credential = ring->credentials; credential < ring->credentials + RING_MAX; credential++)
        is &= credential->hash[sizeof credential->hash - 1] == '\0' &&
              credential->rule[sizeof credential->rule - 1] == '\0';
    return is;
}

static bool try_unwrap(password_ring_t *ring, const credential_t *credential, const char *wrapped)
{
    union {
        password_ring_t ring;
        uint8_t bytes[WRAPPED_BYTES + 16];
    } plain;
    const bool is_open =
        run_key_wrap(credential, false, wrapped, WRAPPED_BYTES, plain.bytes) == sizeof *ring && is_valid(&plain.ring);
    if (is_open)
        *ring = plain.ring;
    explicit_bzero(&plain, sizeof plain);
    return is_open;
}

bool ring_follow(password_ring_t *ring, const char *sealed)
{
    text_t bytes = TEXT_INIT(0);
    const bool has_format =
        base64_decode(&bytes, sealed, strlen(sealed)) == 0 && bytes.len > 0 && bytes.data[0] == RING_FORMAT;
    bool is_open = false;
    for (size_t at = 1; has_format && !is_open && at + WRAPPED_BYTES <= bytes.len; at += WRAPPED_BYTES) {
        for (size_t i = 0; !is_open && i < ring->count; i++)
            is_open = try_unwrap(ring, &ring->credentials[i], bytes.data + at);
    }
    text_free(&bytes);
    ERR_clear_error(); /* A wrong key leaves an error, which the next TLS call of this thread would report. */
    return is_open;
}
