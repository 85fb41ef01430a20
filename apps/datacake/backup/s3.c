/* s3.c implements the operations of a location with the S3 API. An upload holds one part in memory. */
#include "backup/s3.h"

#include "common/text.h"

#include <stdio.h>
#include <stdlib.h>

#define EQUAL_PARTS            8000u
#define PARTS_PER_DOUBLING     200u
#define PART_MIN_MIB           8u
#define UNCERTAIN_PART_MIN_MIB 64u
#define PART_MAX_MIB           4096u
#define PAGES_MAX              1000u

static int send_with_query(location_t *location, s3_request_t *request, text_t *query)
{
    request->query = query->data;
    const int status =
        query->failed ? location_fail(location, EXIT_OTHER, "out of memory") : s3_send(location, request);
    text_free(query);
    return status;
}

/* ---- Uploading --------------------------------------------------------------------------------------------------- */

/* All providers allow 10,000 parts of 5 MiB to 5 GiB, and Cloudflare R2 demands parts of equal size. A file of
 * uncertain size therefore gets larger parts, which grow only if the upload would otherwise run out of part numbers. */
uint64_t s3_part_bytes(location_size_t size, unsigned number)
{
    const uint64_t least_mib = size.is_exact ? PART_MIN_MIB : UNCERTAIN_PART_MIN_MIB;
    const uint64_t needed_mib = (size.bytes >> 20) * (size.is_exact ? 1 : 2) / EQUAL_PARTS + 1;
    uint64_t mib = needed_mib > least_mib ? needed_mib : least_mib;
    for (unsigned last = EQUAL_PARTS; last < number && mib < PART_MAX_MIB; last += PARTS_PER_DOUBLING)
        mib *= 2;
    return (mib < PART_MAX_MIB ? mib : PART_MAX_MIB) << 20;
}

typedef struct upload {
    location_t *location;
    const char *name;
    /* The ID is percent-encoded, and is empty until the server has created the upload. */
    text_t id;
    /* This XML document lists the parts that have been sent. */
    text_t parts;
} upload_t;

static int read_upload_id(void *arg, const char *name, const char *text)
{
    upload_t *upload = arg;
    if (strcmp(name, "UploadId") == 0)
        percent_encode(&upload->id, text, strlen(text));
    return 0;
}

static int begin_upload(upload_t *upload)
{
    s3_request_t request = {.method = "POST",
                            .name = upload->name,
                            .query = "uploads=",
                            .body = "",
                            .element = read_upload_id,
                            .arg = upload};
    const int status = s3_send(upload->location, &request);
    text_add(&upload->parts, "<CompleteMultipartUpload>");
    if (status != 0 || (upload->id.len > 0 && !upload->id.failed))
        return status;
    return location_fail(upload->location, EXIT_OTHER, "%s did not start a multipart upload; check AWS_ENDPOINT_URL",
                         upload->location->s3->url);
}

static int send_part(upload_t *upload, unsigned number, const char *data, size_t len)
{
    s3_request_t request = {.method = "PUT", .name = upload->name, .body = data, .body_len = len};
    text_t query = TEXT_INIT(0);
    text_printf(&query, "partNumber=%u&uploadId=%s", number, upload->id.data);
    const int status = send_with_query(upload->location, &request, &query);
    text_printf(&upload->parts, "<Part><PartNumber>%u</PartNumber><ETag>%s</ETag></Part>", number, request.etag);
    return status;
}

static int complete_upload(upload_t *upload)
{
    text_t query = TEXT_INIT(0);
    text_add(&upload->parts, "</CompleteMultipartUpload>");
    text_printf(&query, "uploadId=%s", upload->id.data);
    query.failed |= upload->parts.failed;
    s3_request_t request = {.method = "POST",
                            .name = upload->name,
                            .body = upload->parts.data,
                            .body_len = upload->parts.len,
                            .is_completion = true};
    return send_with_query(upload->location, &request, &query);
}

/* The parts of an abandoned upload would occupy the bucket without appearing in its listing. The copy of the location
 * keeps the message of the original failure. */
static void abort_upload(const upload_t *upload)
{
    location_t copy = *upload->location;
    s3_request_t request = {.method = "DELETE", .name = upload->name, .is_cleanup = true};
    text_t query = TEXT_INIT(0);
    text_printf(&query, "uploadId=%s", upload->id.data);
    (void)send_with_query(&copy, &request, &query);
}

/* Reads the next part into a buffer of *len bytes. */
static int read_part(location_t *location, char **part, size_t *len, location_source_fn source, void *arg)
{
    char *buffer = realloc(*part, *len);
    if (buffer == NULL)
        return location_fail(location, EXIT_OTHER, "out of memory");
    *part = buffer;
    return source(arg, buffer, len);
}

static int put_object(location_t *location, const char *name, location_size_t size, location_source_fn source,
                      void *arg)
{
    size_t len = s3_part_bytes(size, 1);
    upload_t upload = {.location = location, .name = name};
    char *part = NULL;
    int status = read_part(location, &part, &len, source, arg);
    const bool is_multipart = len == s3_part_bytes(size, 1);
    if (status == 0 && is_multipart)
        status = begin_upload(&upload);
    else if (status == 0)
        status = s3_send(location, &(s3_request_t){.method = "PUT", .name = name, .body = part, .body_len = len});
    for (unsigned number = 1; is_multipart && len > 0 && status == 0; number++) {
        status = send_part(&upload, number, part, len);
        len = s3_part_bytes(size, number + 1);
        if (status == 0)
            status = read_part(location, &part, &len, source, arg);
    }
    free(part);
    if (status == 0 && is_multipart)
        status = complete_upload(&upload);
    if (status != 0 && upload.id.len > 0)
        abort_upload(&upload);
    text_free(&upload.id);
    text_free(&upload.parts);
    return status;
}

/* ---- Listing ----------------------------------------------------------------------------------------------------- */

typedef struct listing {
    const char *prefix;
    location_found_fn found;
    void *arg;
    /* These members describe the current object. The name is empty if the object cannot be a file of the location. */
    char name[LOCATION_NAME_MAX];
    uint64_t size;
    /* The percent-encoded token selects the next page, and is empty after the last page. */
    text_t token;
} listing_t;

static int read_listing(void *arg, const char *name, const char *text)
{
    listing_t *listing = arg;
    const size_t prefix_len = strlen(listing->prefix);
    if (strcmp(name, "Key") == 0) {
        const char *rest = strncmp(text, listing->prefix, prefix_len) == 0 ? text + prefix_len : "";
        const bool is_file = strlen(rest) < sizeof listing->name && strchr(rest, '/') == NULL;
        snprintf(listing->name, sizeof listing->name, "%s", is_file ? rest : "");
    } else if (strcmp(name, "Size") == 0) {
        listing->size = strtoull(text, NULL, 10);
    } else if (strcmp(name, "NextContinuationToken") == 0) {
        percent_encode(&listing->token, text, strlen(text));
    } else if (strcmp(name, "Contents") == 0 && *listing->name != 0) {
        return listing->found(listing->arg, listing->name, listing->size);
    }
    return 0;
}

static int list_objects(location_t *location, const char *prefix, location_found_fn found, void *arg)
{
    listing_t listing = {.prefix = location->s3->prefix, .found = found, .arg = arg};
    int status = 0;
    for (unsigned page = 0; status == 0 && (page == 0 || listing.token.len > 0); page++) {
        s3_request_t request = {.method = "GET", .element = read_listing, .arg = &listing};
        text_t query = TEXT_INIT(0);
        if (page > 0)
            text_printf(&query, "continuation-token=%s&", listing.token.data);
        text_add(&query, "delimiter=%2F&list-type=2&prefix=");
        percent_encode(&query, listing.prefix, strlen(listing.prefix));
        percent_encode(&query, prefix, strlen(prefix));
        text_clear(&listing.token);
        status = send_with_query(location, &request, &query);
        if (status == 0 && listing.token.failed)
            status = location_fail(location, EXIT_OTHER, "out of memory");
        if (status == 0 && page == PAGES_MAX)
            status = location_fail(location, EXIT_OTHER, "the listing of %s has more than %u pages; use another prefix",
                                   location->path, PAGES_MAX);
    }
    text_free(&listing.token);
    return status;
}

/* ---- The other operations ---------------------------------------------------------------------------------------- */

static int get_object(location_t *location, const char *name, location_sink_fn sink, void *arg)
{
    return s3_send(location, &(s3_request_t){.method = "GET", .name = name, .sink = sink, .arg = arg});
}

static int remove_object(location_t *location, const char *name)
{
    return s3_send(location, &(s3_request_t){.method = "DELETE", .name = name});
}

const location_ops_t s3_ops = {put_object, get_object, list_objects, remove_object};
