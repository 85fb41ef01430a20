/* password.c: salted hashes of passwords, and their text: "sha256:" SALT ":" DIGEST, both in hexadecimal. */
#include "users/users.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>

#define SALT_AT   (sizeof(CAKE__PASSWORD_SCHEME) - 1)
#define DIGEST_AT (SALT_AT + 2 * CAKE_PASSWORD_SALT_LEN + 1)
#define TEXT_LEN  (DIGEST_AT + 2 * CAKE__PASSWORD_DIGEST_LEN)

_Static_assert(TEXT_LEN + 1 == CAKE_PASSWORD_HASH_MAX, "the text and its zero");

static int make_digest(const EVP_MD *sha256, const uint8_t *salt, cake_slice_t password, uint8_t *digest)
{
    uint8_t salted[CAKE_PASSWORD_SALT_LEN + CAKE_PASSWORD_MAX];
    if (password.len == 0 || password.len > CAKE_PASSWORD_MAX)
        return CAKE_EINVAL;
    size_t len = CAKE_PASSWORD_SALT_LEN + password.len;
    memcpy(salted, salt, CAKE_PASSWORD_SALT_LEN);
    memcpy(salted + CAKE_PASSWORD_SALT_LEN, password.data, password.len);
    int is_made = EVP_Digest(salted, len, digest, NULL, sha256, NULL);
    OPENSSL_cleanse(salted, len);
    return is_made == 1 ? 0 : CAKE_ENOMEM;
}

int cake__password_check(const EVP_MD *sha256, const cake__password_t *stored, cake_slice_t password)
{
    uint8_t digest[CAKE__PASSWORD_DIGEST_LEN];
    int err = make_digest(sha256, stored->salt, password, digest);
    if (err == CAKE_ENOMEM)
        return err;
    return err == 0 && CRYPTO_memcmp(digest, stored->digest, sizeof(digest)) == 0 ? 0 : CAKE_EUNAUTHENTICATED;
}

static void write_hex(char *to, const uint8_t *bytes, size_t len)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < len; i++) {
        to[2 * i] = digits[bytes[i] >> 4];
        to[2 * i + 1] = digits[bytes[i] & 15];
    }
}

static bool read_hex(const char *from, uint8_t *bytes, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        int byte = cake__users_hex_byte(from + 2 * i);
        if (byte < 0)
            return false;
        bytes[i] = (uint8_t)byte;
    }
    return true;
}

int cake_password_hash(cake_slice_t password, const uint8_t salt[CAKE_PASSWORD_SALT_LEN],
                       char out[CAKE_PASSWORD_HASH_MAX])
{
    uint8_t digest[CAKE__PASSWORD_DIGEST_LEN];
    int err = make_digest(EVP_sha256(), salt, password, digest);
    if (err != 0)
        return err;
    memcpy(out, CAKE__PASSWORD_SCHEME, SALT_AT);
    write_hex(out + SALT_AT, salt, CAKE_PASSWORD_SALT_LEN);
    out[DIGEST_AT - 1] = ':';
    write_hex(out + DIGEST_AT, digest, sizeof(digest));
    out[TEXT_LEN] = '\0';
    return 0;
}

bool cake__password_parse(cake_slice_t text, cake__password_t *out)
{
    const char *at = text.data;
    return text.len == TEXT_LEN && read_hex(at + SALT_AT, out->salt, sizeof(out->salt)) && at[DIGEST_AT - 1] == ':' &&
           read_hex(at + DIGEST_AT, out->digest, sizeof(out->digest));
}
