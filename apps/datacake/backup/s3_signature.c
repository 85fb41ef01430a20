#include "backup/s3_signature.h"

#include "datadir/for_server.h"

#include <openssl/hmac.h>

#define ALGORITHM "AWS4-HMAC-SHA256"
#define DATE_LEN  8 /* The time begins with a date of this length. */

cake_slice_t s3_host_of(const char *url)
{
    const char *host = strstr(url, "://") + strlen("://");
    return (cake_slice_t){host, strcspn(host, "/?")};
}

static void add_header_names(const char *headers, text_t *out)
{
    for (const char *line = headers; *line != 0; line = strchr(line, '\n') + 1)
        text_printf(out, "%s%.*s", line == headers ? "" : ";", (int)strcspn(line, ":"), line);
}

static bool hash_request(const s3_signing_t *signing, char hex[CAKE__DIGEST_LEN + 1])
{
    const cake_slice_t host = s3_host_of(signing->url);
    const char *path = (const char *)host.data + host.len, *query = strchr(path, '?');
    const int path_len = (int)strcspn(path, "?");
    text_t request = TEXT_INIT(0);
    text_printf(&request, "%s\n%.*s%s\n%s\n%s\n", signing->method, path_len, path, path_len == 0 ? "/" : "",
                query != NULL ? query + 1 : "", signing->headers);
    add_header_names(signing->headers, &request);
    text_printf(&request, "\n%s", signing->body_digest);
    cake__digest_t digest = cake__digest_begin();
    cake__digest_add(&digest, request.data, request.len);
    const bool is_hashed = cake__digest_end(&digest, hex) && !request.failed;
    text_free(&request);
    return is_hashed;
}

/* Each text is authenticated with the result for the previous text as its key. */
static bool chain_hmacs(const char *secret, const cake_slice_t *texts, size_t count, uint8_t out[SHA256_DIGEST_LENGTH])
{
    text_t first_key = TEXT_INIT(0);
    uint8_t key[SHA256_DIGEST_LENGTH] = {0};
    text_printf(&first_key, "AWS4%s", secret);
    bool is_valid = !first_key.failed;
    for (size_t i = 0; i < count && is_valid; i++) {
        is_valid = HMAC(EVP_sha256(), i == 0 ? (const void *)first_key.data : key,
                        (int)(i == 0 ? first_key.len : sizeof key), texts[i].data, texts[i].len, out, NULL) != NULL;
        memcpy(key, out, sizeof key);
    }
    OPENSSL_cleanse(key, sizeof key);
    if (first_key.data != NULL)
        OPENSSL_cleanse(first_key.data, first_key.size);
    text_free(&first_key);
    return is_valid;
}

void s3_sign(const s3_signing_t *signing, text_t *out)
{
    char hex[CAKE__DIGEST_LEN + 1], scope[128], summary[320];
    uint8_t signature[SHA256_DIGEST_LENGTH] = {0};
    out->failed |= !hash_request(signing, hex);
    (void)snprintf(scope, sizeof scope, "%.*s/%.63s/s3/aws4_request", DATE_LEN, signing->time, signing->region);
    (void)snprintf(summary, sizeof summary, ALGORITHM "\n%.16s\n%s\n%s", signing->time, scope, hex);
    const cake_slice_t texts[] = {{signing->time, DATE_LEN},
                                  cake_slice_str(signing->region),
                                  cake_slice_str("s3"),
                                  cake_slice_str("aws4_request"),
                                  cake_slice_str(summary)};
    out->failed |= !chain_hmacs(signing->secret, texts, sizeof texts / sizeof texts[0], signature);
    text_printf(out, ALGORITHM " Credential=%s/%s, SignedHeaders=", signing->key_id, scope);
    add_header_names(signing->headers, out);
    text_add(out, ", Signature=");
    for (size_t i = 0; i < sizeof signature; i++)
        text_printf(out, "%02x", signature[i]);
}
