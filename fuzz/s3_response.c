/* The input is the response of an S3 server to the listing of the backups: a byte that selects the HTTP status, and the
 * body. The linker redirects the transfer of libcurl (CMakeLists.txt), so the target uses no network. A listing fails
 * with a message, or has sorted entries. */
#include <stdarg.h>

#define CURL_DISABLE_TYPECHECK
#include <curl/curl.h>

#include "backup/catalog.h"
#include "backup/s3.h"
#include "files.h"

static struct {
    long status;
    cake_slice_t body;
    bool is_sent;
    curl_write_callback receive;
    void *arg;
} response;

CURLcode __wrap_curl_easy_setopt(CURL *curl, CURLoption option, ...)
{
    va_list list;
    va_start(list, option);
    if (option == CURLOPT_WRITEFUNCTION)
        response.receive = va_arg(list, curl_write_callback);
    else if (option == CURLOPT_WRITEDATA)
        response.arg = va_arg(list, void *);
    va_end(list);
    return CURLE_OK;
}

CURLcode __wrap_curl_easy_getinfo(CURL *curl, CURLINFO info, ...)
{
    va_list list;
    va_start(list, info);
    if (info == CURLINFO_RESPONSE_CODE)
        *va_arg(list, long *) = response.status;
    va_end(list);
    return CURLE_OK;
}

/* A further page of the listing is empty. */
CURLcode __wrap_curl_easy_perform(CURL *curl)
{
    char *body = string_of(response.is_sent ? cake__slice_str("<ListBucketResult/>") : response.body);
    (void)response.receive(body, 1, strlen(body), response.arg);
    response.is_sent = true;
    free(body);
    return CURLE_OK;
}

/* The cancellation ends the pause before a retry. */
static bool is_canceled(void *arg)
{
    return response.is_sent;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const long statuses[] = {200, 301, 404, 503};
    static s3_client_t client = {.settings = {"id", "secret", "", "region"}, .url = "https://s3.invalid/bucket"};
    location_t location = {.ops = &s3_ops, .path = "s3://bucket", .s3 = &client, .is_canceled = is_canceled};
    catalog_t catalog;
    if (size == 0)
        return 0;
    response.status = statuses[data[0] % CAKE_COUNT_OF(statuses)];
    response.body = cake__slice(data + 1, size - 1);
    response.is_sent = false;
    const int status = catalog_list(&location, &catalog);
    CAKE_ASSERT(status == 0 ? response.status == 200 : is_one_line(location.message));
    for (size_t i = 1; status == 0 && i < catalog.count; i++)
        CAKE_ASSERT(catalog.entries[i - 1].created_s <= catalog.entries[i].created_s);
    catalog_free(&catalog);
    return 0;
}
