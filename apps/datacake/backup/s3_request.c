/* s3_request.c sends a request with libcurl, and reads the XML of the response with Expat. */
#include "datadir/for_server.h"
#include "backup/s3.h"
#include "backup/s3_signature.h"
#include "common/clock.h"
#include "common/text.h"

#include <stdio.h>
#include <time.h>

#include <curl/curl.h>
#include <expat.h>

#define ATTEMPTS_MAX         4u
#define PATIENT_ATTEMPTS_MAX 9u /* The usual pauses add up to about a minute. */
#define FIRST_PAUSE_MS       200u
#define PAUSE_MAX_S          60
#define PAUSE_STEP_NS        20000000L
#define SILENCE_S            10u /* A server that has been silent for this long is reported as a delay. */
#define CONNECT_TIMEOUT_S    10L
#define CLEANUP_TIMEOUT_S    3L
/* A transfer fails if it is slower than STALL_BYTES per second for STALL_S. Joining the parts of an upload can take
 * minutes, during which the server sends almost nothing. */
#define STALL_BYTES   1024L
#define STALL_S       60L
#define JOIN_STALL_S  600L
#define XML_MAX_BYTES (4u << 20)
#define CODE_LETTERS  "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
/* A download that has advanced this far since its last failure gets all of its attempts again. */
#define PROGRESS_BYTES (4u << 20)

typedef struct exchange {
    location_t *location;
    s3_request_t *request;
    /* The sink has received this many bytes, over all attempts. */
    uint64_t delivered;
    /* A successful response has this status: 206 if the attempt resumes a download, and otherwise 200. */
    long wanted_status;
    /* A callback has failed with this exit status, and has set the message. */
    int failure;
    /* The following members describe the latest attempt. */
    CURLcode result;
    long http_status;
    curl_off_t retry_after_s;
    curl_off_t moved_bytes; /* The attempt had sent and received this many bytes at the time moved_ms. */
    uint64_t moved_ms;
    bool is_silence_reported;
    text_t xml, element_text;
    bool has_root, is_error_document;
    char error_code[64];
} exchange_t;

/* ---- Responses --------------------------------------------------------------------------------------------------- */

static size_t receive_body(char *data, size_t size, size_t len, void *arg)
{
    exchange_t *exchange = arg;
    const s3_request_t *request = exchange->request;
    curl_easy_getinfo(exchange->location->s3->curl, CURLINFO_RESPONSE_CODE, &exchange->http_status);
    if (request->sink == NULL || exchange->http_status != exchange->wanted_status) {
        text_append(&exchange->xml, data, len);
        return exchange->xml.failed ? 0 : len;
    }
    exchange->delivered += len;
    exchange->failure = request->sink(request->arg, data, len);
    return exchange->failure == 0 ? len : 0;
}

static void report_delay(const location_t *location, const char *problem, unsigned seconds)
{
    char message[LOCATION_MESSAGE_MAX];
    (void)snprintf(message, sizeof message, "%s %s for %u seconds; check the storage and the network", location->path,
                   problem, seconds);
    if (location->on_delay != NULL)
        location->on_delay(location->arg, message);
}

static int check_progress(void *arg, curl_off_t to_receive, curl_off_t received, curl_off_t to_send, curl_off_t sent)
{
    exchange_t *exchange = arg;
    if (received + sent != exchange->moved_bytes) {
        exchange->moved_bytes = received + sent;
        exchange->moved_ms = monotonic_ms();
    } else if (!exchange->is_silence_reported && monotonic_ms() - exchange->moved_ms >= UINT64_C(1000) * SILENCE_S) {
        exchange->is_silence_reported = true;
        if (!exchange->request->is_completion)
            report_delay(exchange->location, "has not responded", SILENCE_S);
    }
    if (exchange->failure == 0 && !exchange->request->is_cleanup)
        exchange->failure = location_check_canceled(exchange->location);
    return exchange->failure != 0;
}

/* A server reports a failure to join the parts of an upload with the status 200 and an error document. Some servers,
 * such as Google Cloud Storage, report the deletion of a missing object as an error. */
static bool has_succeeded(const exchange_t *exchange)
{
    const long status = exchange->http_status;
    if (status == 404 && strcmp(exchange->request->method, "DELETE") == 0)
        return strcmp(exchange->error_code, "NoSuchBucket") != 0;
    return exchange->result == CURLE_OK && !exchange->is_error_document &&
           (status == exchange->wanted_status || (status == 204 && exchange->request->sink == NULL));
}

static void begin_element(void *arg, const char *name, const char **attributes)
{
    exchange_t *exchange = arg;
    exchange->is_error_document |= !exchange->has_root && strcmp(name, "Error") == 0;
    exchange->has_root = true;
    text_clear(&exchange->element_text);
}

static void add_characters(void *arg, const char *data, int len)
{
    exchange_t *exchange = arg;
    text_append(&exchange->element_text, data, (size_t)len);
}

static void end_element(void *arg, const char *name)
{
    exchange_t *exchange = arg;
    const s3_request_t *request = exchange->request;
    const char *text = exchange->element_text.len > 0 ? exchange->element_text.data : "";
    if (exchange->element_text.failed)
        exchange->failure = location_fail(exchange->location, EXIT_OTHER, "out of memory");
    else if (exchange->is_error_document && strcmp(name, "Code") == 0)
        snprintf(exchange->error_code, sizeof exchange->error_code, "%.*s", (int)strspn(text, CODE_LETTERS), text);
    else if (exchange->failure == 0 && request->element != NULL && has_succeeded(exchange))
        exchange->failure = request->element(request->arg, name, text);
}

/* Servers send white space ahead of a slow response, which XML does not allow. */
static void parse_response(exchange_t *exchange)
{
    const char *xml = exchange->xml.len > 0 ? exchange->xml.data + strspn(exchange->xml.data, " \r\n") : "";
    XML_Parser parser = XML_ParserCreate(NULL);
    if (parser == NULL) {
        exchange->failure = location_fail(exchange->location, EXIT_OTHER, "out of memory");
        return;
    }
    XML_SetUserData(parser, exchange);
    XML_SetElementHandler(parser, begin_element, end_element);
    XML_SetCharacterDataHandler(parser, add_characters);
    const bool is_valid = XML_Parse(parser, xml, (int)strlen(xml), XML_TRUE) == XML_STATUS_OK;
    XML_ParserFree(parser);
    if (!is_valid && exchange->failure == 0 && exchange->request->element != NULL && has_succeeded(exchange))
        exchange->failure =
            location_fail(exchange->location, EXIT_OTHER, "%s did not send a valid S3 response; check AWS_ENDPOINT_URL",
                          exchange->location->s3->url);
}

/* ---- Errors ------------------------------------------------------------------------------------------------------ */

static const char *find_advice(const exchange_t *exchange)
{
    static const char full[] = "the bucket is full, so free some space or raise its quota";
    static const char region[] = "set AWS_REGION to the region of the bucket";
    static const char keys[] = "the credentials are wrong, so check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
    static const struct {
        const char *code_part, *advice;
    } known[] = {
        {"NoSuchBucket", "create the bucket, or correct its name"},
        {"NoSuchKey", "list the existing backups with datacake backup --list"},
        {"InvalidAccessKeyId", keys},
        {"SignatureDoesNotMatch", keys},
        {"Token", "renew the credentials and AWS_SESSION_TOKEN"},
        {"RequestTimeTooSkewed", "correct the clock of this machine"},
        {"Redirect", region},
        {"AuthorizationHeaderMalformed", region},
        {"Quota", full},
        {"StorageFull", full},
        {"AccessDenied", "check that the credentials may list, read, write and delete objects, and that the bucket "
                         "is within its quota"},
    };
    for (size_t i = 0; i < sizeof known / sizeof *known; i++)
        if (strstr(exchange->error_code, known[i].code_part) != NULL)
            return known[i].advice;
    if (exchange->http_status == 507)
        return full;
    if (exchange->http_status >= 500 || exchange->http_status == 200)
        return "check that the storage server is healthy and is not full";
    return "check AWS_ENDPOINT_URL, AWS_REGION and the credentials";
}

/* The message has the error code of the server but not its text, which can quote the request and its credentials. */
static int report_failure(const exchange_t *exchange)
{
    location_t *location = exchange->location;
    const s3_request_t *request = exchange->request;
    const char *reading = request->name == NULL ? "list" : "read",
               *writing = request->body != NULL ? "write" : "delete";
    if (exchange->result == CURLE_PEER_FAILED_VERIFICATION || exchange->result == CURLE_SSL_CACERT_BADFILE)
        return location_fail(location, EXIT_UNREACHABLE,
                             "cannot verify the certificate of %s; set AWS_CA_BUNDLE to a file with its CA",
                             location->s3->url);
    if (exchange->result != CURLE_OK && exchange->http_status < 300)
        return location_fail(location, EXIT_UNREACHABLE,
                             "cannot reach %s at %s: %s; check the network and AWS_ENDPOINT_URL", location->path,
                             location->s3->url, curl_easy_strerror(exchange->result));
    return location_fail(location, EXIT_OTHER, "cannot %s %s%s%s: HTTP status %ld%s%s; %s",
                         strcmp(request->method, "GET") == 0 ? reading : writing, location->path,
                         request->name != NULL ? "/" : "", request->name != NULL ? request->name : "",
                         exchange->http_status, *exchange->error_code != 0 ? ", " : "", exchange->error_code,
                         find_advice(exchange));
}

/* Amazon S3 throttles with 503 and SlowDown. R2 and Google Cloud Storage also use 429. */
static bool is_throttled(const exchange_t *exchange)
{
    return exchange->http_status == 429 || exchange->http_status == 503 ||
           strcmp(exchange->error_code, "SlowDown") == 0;
}

/* The status 100 precedes the response, and 502 and 504 come from a proxy that has not reached the server. */
static bool is_unanswered(const exchange_t *exchange)
{
    return exchange->http_status < 200 || exchange->http_status == 502 || exchange->http_status == 504;
}

/* A server that has never responded probably has a wrong address, which the operator should learn quickly. */
static bool is_outage(const exchange_t *exchange)
{
    return exchange->location->s3->has_responded && is_unanswered(exchange);
}

static bool is_temporary(const exchange_t *exchange)
{
    const long status = exchange->http_status;
    if (status >= 300)
        return (status >= 500 && status != 507) || status == 408 || status == 429 ||
               strcmp(exchange->error_code, "RequestTimeout") == 0;
    return exchange->result != CURLE_PEER_FAILED_VERIFICATION && exchange->result != CURLE_SSL_CACERT_BADFILE;
}

/* Temporary credentials can expire during a transfer, while their owner has already put new ones into the file. */
static bool has_new_credentials(const exchange_t *exchange)
{
    const long status = exchange->http_status;
    return (status == 400 || status == 401 || status == 403) && s3_client_renew(exchange->location);
}

/* The pause doubles, and varies so that several clients do not return together. The server may ask for a longer one. */
static int pause_before_retry(const exchange_t *exchange, unsigned failures)
{
    const uint64_t start_ms = monotonic_ms(), usual_ms = (uint64_t)FIRST_PAUSE_MS << (failures - 1);
    const curl_off_t after_s = exchange->retry_after_s; /* Before 8.12, libcurl reports a past date as negative. */
    const uint64_t asked_s = after_s < 0 ? 0 : after_s < PAUSE_MAX_S ? (uint64_t)after_s : PAUSE_MAX_S;
    const uint64_t pause_ms = 1000 * asked_s > usual_ms ? 1000 * asked_s : usual_ms + start_ms % (usual_ms / 2);
    int status = 0;
    if (pause_ms >= UINT64_C(1000) * SILENCE_S)
        report_delay(exchange->location,
                     is_throttled(exchange) ? "throttles its clients, so the request pauses"
                                            : "is unreachable, so the request pauses",
                     (unsigned)(pause_ms / 1000));
    while (monotonic_ms() - start_ms < pause_ms && (status = location_check_canceled(exchange->location)) == 0)
        nanosleep(&(struct timespec){.tv_nsec = PAUSE_STEP_NS}, NULL);
    return status;
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

static void build_url(const s3_client_t *client, const s3_request_t *request, text_t *url)
{
    text_add(url, client->url);
    if (request->name != NULL) {
        for (const char *part = client->prefix, *end; (end = strchr(part, '/')) != NULL; part = end + 1) {
            text_add(url, "/");
            percent_encode(url, part, (size_t)(end - part));
        }
        text_add(url, "/");
        percent_encode(url, request->name, strlen(request->name));
    }
    if (request->query != NULL)
        text_printf(url, "?%s", request->query);
}

/* A bucket with Object Lock rejects uploads without Content-MD5. OpenSSL has no MD5 in FIPS mode, and the header is
 * then left out. */
static void add_md5_header(const s3_request_t *request, text_t *lines)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    unsigned len = 0;
    if (EVP_Digest(request->body, request->body_len, digest, &len, EVP_md5(), NULL) != 1)
        return;
    text_add(lines, "content-md5:");
    base64_encode(lines, digest, len);
    text_add(lines, "\n");
}

/* Appends all headers as lines. The signature needs them in the order of their names. */
static void write_headers(const exchange_t *exchange, const char *url, text_t *lines)
{
    const s3_client_t *client = exchange->location->s3;
    const s3_request_t *request = exchange->request;
    const cake_slice_t host = s3_host_of(url);
    const time_t now = time(NULL);
    struct tm parts = {0};
    char digest[CAKE__DIGEST_LEN + 1], when[32];
    cake__digest_t hash = cake__digest_begin();
    cake__digest_add(&hash, request->body, request->body_len);
    lines->failed |= !cake__digest_end(&hash, digest);
    (void)strftime(when, sizeof when, "%Y%m%dT%H%M%SZ", gmtime_r(&now, &parts));
    if (strcmp(request->method, "PUT") == 0)
        add_md5_header(request, lines);
    if (request->body != NULL)
        text_add(lines, "content-type:application/octet-stream\n");
    text_printf(lines, "host:%.*s\n", (int)host.len, (const char *)host.data);
    if (exchange->delivered > 0)
        text_printf(lines, "range:bytes=%llu-\n", (unsigned long long)exchange->delivered);
    text_printf(lines, "x-amz-content-sha256:%s\nx-amz-date:%s\n", digest, when);
    if (*client->settings[S3_SESSION_TOKEN] != 0)
        text_printf(lines, "x-amz-security-token:%s\n", client->settings[S3_SESSION_TOKEN]);
    if (lines->failed)
        return;
    text_t signature = TEXT_INIT(0);
    s3_sign(&(s3_signing_t){request->method, url, lines->data, digest, when, client->settings[S3_REGION],
                            client->settings[S3_KEY_ID], client->settings[S3_SECRET]},
            &signature);
    lines->failed |= signature.failed;
    text_printf(lines, "authorization:%s\n", signature.failed ? "" : signature.data);
    text_free(&signature);
}

static bool build_headers(const exchange_t *exchange, const char *url, struct curl_slist **headers)
{
    text_t lines = TEXT_INIT(0);
    write_headers(exchange, url, &lines);
    bool is_built = !lines.failed;
    for (char *rest = lines.data; is_built && rest != NULL && *rest != 0;) {
        struct curl_slist *longer = curl_slist_append(*headers, strsep(&rest, "\n"));
        *headers = longer != NULL ? longer : *headers;
        is_built = longer != NULL;
    }
    text_free(&lines);
    return is_built;
}

/* Only the options that copy a string can fail. */
static bool set_options(exchange_t *exchange, const char *url, struct curl_slist *headers)
{
    const s3_client_t *client = exchange->location->s3;
    const s3_request_t *request = exchange->request;
    const char *ca_file = client->settings[S3_CA_FILE];
    CURL *curl = client->curl;
    curl_easy_setopt(curl, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(curl, CURLOPT_HTTPHEADER, headers);
    curl_easy_setopt(curl, CURLOPT_WRITEFUNCTION, receive_body);
    curl_easy_setopt(curl, CURLOPT_WRITEDATA, exchange);
    curl_easy_setopt(curl, CURLOPT_XFERINFOFUNCTION, check_progress);
    curl_easy_setopt(curl, CURLOPT_XFERINFODATA, exchange);
    curl_easy_setopt(curl, CURLOPT_NOPROGRESS, 0L);
    curl_easy_setopt(curl, CURLOPT_CONNECTTIMEOUT, CONNECT_TIMEOUT_S);
    curl_easy_setopt(curl, CURLOPT_TIMEOUT, request->is_cleanup ? CLEANUP_TIMEOUT_S : 0L);
    curl_easy_setopt(curl, CURLOPT_LOW_SPEED_LIMIT, STALL_BYTES);
    curl_easy_setopt(curl, CURLOPT_LOW_SPEED_TIME, request->is_completion ? JOIN_STALL_S : STALL_S);
    if (request->body != NULL) {
        curl_easy_setopt(curl, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)request->body_len);
        curl_easy_setopt(curl, CURLOPT_POSTFIELDS, request->body);
    }
    return curl_easy_setopt(curl, CURLOPT_URL, url) == CURLE_OK &&
           curl_easy_setopt(curl, CURLOPT_CUSTOMREQUEST, request->method) == CURLE_OK &&
           (*ca_file == 0 || curl_easy_setopt(curl, CURLOPT_CAINFO, ca_file) == CURLE_OK);
}

static void attempt_request(exchange_t *exchange, const char *url)
{
    CURL *curl = exchange->location->s3->curl;
    struct curl_slist *headers = NULL;
    struct curl_header *etag = NULL;
    if (build_headers(exchange, url, &headers) && set_options(exchange, url, headers))
        exchange->result = curl_easy_perform(curl);
    else
        exchange->failure = location_fail(exchange->location, EXIT_OTHER, "out of memory");
    curl_easy_getinfo(curl, CURLINFO_RESPONSE_CODE, &exchange->http_status);
    exchange->location->s3->has_responded |= !is_unanswered(exchange);
    curl_easy_getinfo(curl, CURLINFO_RETRY_AFTER, &exchange->retry_after_s);
    if (curl_easy_header(curl, "ETag", 0, CURLH_HEADER, -1, &etag) == CURLHE_OK)
        snprintf(exchange->request->etag, sizeof exchange->request->etag, "%s", etag->value);
    curl_easy_reset(curl);
    curl_slist_free_all(headers);
    if (exchange->failure == 0)
        parse_response(exchange);
    text_free(&exchange->xml);
    text_free(&exchange->element_text);
}

int s3_send(location_t *location, s3_request_t *request)
{
    s3_client_t *client = location->s3;
    exchange_t exchange = {0};
    text_t url = TEXT_INIT(0);
    build_url(client, request, &url);
    if (url.failed || (client->curl == NULL && (client->curl = curl_easy_init()) == NULL))
        exchange.failure = location_fail(location, EXIT_OTHER, "out of memory");
    for (unsigned failures = 0, delays = 0; exchange.failure == 0;) {
        const uint64_t offset = exchange.delivered;
        exchange = (exchange_t){.location = location,
                                .request = request,
                                .delivered = offset,
                                .wanted_status = offset == 0 ? 200 : 206,
                                .moved_ms = monotonic_ms(),
                                .xml = TEXT_INIT(XML_MAX_BYTES)};
        attempt_request(&exchange, url.data);
        /* The response to an earlier completion may have been lost. The caller reads the file back in any case. */
        const bool was_completed =
            request->is_completion && failures + delays > 0 && strcmp(exchange.error_code, "NoSuchUpload") == 0;
        if (exchange.failure != 0 || has_succeeded(&exchange) || was_completed)
            break;
        if (exchange.delivered - offset > PROGRESS_BYTES)
            failures = delays = 0;
        const unsigned count = is_throttled(&exchange) || is_outage(&exchange) ? ++delays : ++failures;
        if (failures == ATTEMPTS_MAX || delays == PATIENT_ATTEMPTS_MAX || request->is_cleanup ||
            !(is_temporary(&exchange) || has_new_credentials(&exchange)))
            exchange.failure = report_failure(&exchange);
        else
            exchange.failure = pause_before_retry(&exchange, count);
    }
    text_free(&url);
    return exchange.failure;
}
