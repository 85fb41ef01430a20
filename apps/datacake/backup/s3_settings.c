/* s3_settings.c reads the endpoint and the credentials from the variables that the AWS tools use, and from the file
 * that AWS_SHARED_CREDENTIALS_FILE names. No other source is consulted, and no message contains a credential. */
#include "backup/s3.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <curl/curl.h>
#include <openssl/crypto.h>

#define SCHEME         "s3://"
#define NAME_LETTERS   "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."
#define DEFAULT_REGION "us-east-1"
#define FILE_LINES_MAX 10000u

static const struct {
    const char *variable, *fallback, *key;
} sources[S3_SETTINGS] = {
    [S3_KEY_ID] = {"AWS_ACCESS_KEY_ID", NULL, "aws_access_key_id"},
    [S3_SECRET] = {"AWS_SECRET_ACCESS_KEY", NULL, "aws_secret_access_key"},
    [S3_SESSION_TOKEN] = {"AWS_SESSION_TOKEN", NULL, "aws_session_token"},
    [S3_REGION] = {"AWS_REGION", "AWS_DEFAULT_REGION", "region"},
    [S3_ENDPOINT] = {"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "endpoint_url"},
    [S3_CA_FILE] = {"AWS_CA_BUNDLE", NULL, "ca_bundle"},
};

static const char *read_variable(const char *name)
{
    const char *value = name != NULL ? getenv(name) : NULL;
    return value != NULL && *value != 0 ? value : NULL;
}

/* A line break in a value would start another HTTP header. */
static int store_setting(location_t *location, s3_setting_t setting, const char *value)
{
    if (strlen(value) >= S3_VALUE_MAX || strpbrk(value, "\r\n") != NULL)
        return location_fail(location, EXIT_USAGE, "the value of %s is too long or contains a line break; correct it",
                             sources[setting].variable);
    snprintf(location->s3->settings[setting], S3_VALUE_MAX, "%s", value);
    return 0;
}

static char *trim(char *text)
{
    text += strspn(text, " \t");
    for (size_t len = strlen(text); len > 0 && strchr(" \t\r\n", text[len - 1]) != NULL;)
        text[--len] = 0;
    return text;
}

/* Variables take precedence. The key ID, the secret and the token belong together, so they have one source. */
static int read_profile(location_t *location, const char *path, const char *profile)
{
    char buffer[2 * S3_VALUE_MAX];
    const s3_setting_t first = *location->s3->settings[S3_KEY_ID] != 0 ? S3_REGION : S3_KEY_ID;
    FILE *file = fopen(path, "re");
    if (file == NULL)
        return location_fail(location, EXIT_USAGE, "cannot read %s: %s; check AWS_SHARED_CREDENTIALS_FILE", path,
                             strerror(errno));
    memset(location->s3->settings, 0, first == S3_KEY_ID ? S3_REGION * sizeof *location->s3->settings : 0);
    int status = 0;
    bool is_selected = false;
    for (unsigned i = 0; i < FILE_LINES_MAX && status == 0 && fgets(buffer, sizeof buffer, file) != NULL; i++) {
        char *line = trim(buffer), *equals = strchr(line, '=');
        if (*line == '[') {
            line[strcspn(line, "]")] = 0;
            is_selected = strcmp(trim(line + 1), profile) == 0;
        } else if (is_selected && equals != NULL) {
            *equals = 0;
            for (s3_setting_t setting = first; setting < S3_SETTINGS; setting++)
                if (strcasecmp(trim(line), sources[setting].key) == 0 && *location->s3->settings[setting] == 0)
                    status = store_setting(location, setting, trim(equals + 1));
        }
    }
    fclose(file);
    OPENSSL_cleanse(buffer, sizeof buffer);
    return status;
}

static int read_settings(location_t *location)
{
    const s3_client_t *client = location->s3;
    const char *path = read_variable("AWS_SHARED_CREDENTIALS_FILE"), *named = read_variable("AWS_PROFILE");
    const char *profile = named != NULL ? named : "default";
    int status = 0;
    for (s3_setting_t setting = 0; setting < S3_SETTINGS && status == 0; setting++) {
        const char *value = read_variable(sources[setting].variable);
        if (value != NULL || (value = read_variable(sources[setting].fallback)) != NULL)
            status = store_setting(location, setting, value);
    }
    if (status == 0 && path != NULL)
        status = read_profile(location, path, profile);
    if (status != 0 || (*client->settings[S3_KEY_ID] != 0 && *client->settings[S3_SECRET] != 0))
        return status;
    return location_fail(location, EXIT_USAGE,
                         "%s needs credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or set "
                         "AWS_SHARED_CREDENTIALS_FILE to a file that has both in the profile [%s]",
                         location->path, profile);
}

static int parse_path(location_t *location)
{
    s3_client_t *client = location->s3;
    const char *bucket = strncmp(location->path, SCHEME, strlen(SCHEME)) == 0 ? location->path + strlen(SCHEME) : "";
    const size_t len = strspn(bucket, NAME_LETTERS);
    if (len == 0 || len >= sizeof client->bucket || *bucket == '.' || (bucket[len] != 0 && bucket[len] != '/'))
        return location_fail(location, EXIT_USAGE, "the location of backups must be a directory or s3://BUCKET/PREFIX");
    memcpy(client->bucket, bucket, len);
    if (bucket[len] != 0)
        snprintf(client->prefix, sizeof client->prefix, "%s/", bucket + len + 1);
    for (const char *part = client->prefix; *part != 0; part = strchr(part, '/') + 1)
        if (part[strspn(part, ".")] == '/')
            return location_fail(location, EXIT_USAGE, "the prefix of %s must not contain //, /./ or /../",
                                 location->path);
    return 0;
}

/* The certificates of AWS do not cover a bucket with a dot as part of the host name. */
static int build_url(location_t *location)
{
    s3_client_t *client = location->s3;
    char *region = client->settings[S3_REGION], *endpoint = client->settings[S3_ENDPOINT];
    if (*region == 0)
        snprintf(region, S3_VALUE_MAX, DEFAULT_REGION);
    if (region[strspn(region, NAME_LETTERS)] != 0 || strlen(region) > 63)
        return location_fail(location, EXIT_USAGE, "AWS_REGION must be the name of a region, such as eu-west-1");
    for (size_t len = strlen(endpoint); len > 0 && endpoint[len - 1] == '/';)
        endpoint[--len] = 0;
    if (*endpoint == 0 && strchr(client->bucket, '.') == NULL)
        snprintf(client->url, sizeof client->url, "https://%s.s3.%.63s.amazonaws.com", client->bucket, region);
    else if (*endpoint == 0)
        snprintf(client->url, sizeof client->url, "https://s3.%.63s.amazonaws.com/%s", region, client->bucket);
    else if ((strncmp(endpoint, "http://", 7) == 0 || strncmp(endpoint, "https://", 8) == 0) &&
             strpbrk(endpoint, "@?# ") == NULL)
        snprintf(client->url, sizeof client->url, "%s/%s", endpoint, client->bucket);
    else
        return location_fail(location, EXIT_USAGE,
                             "AWS_ENDPOINT_URL must be https://HOST[:PORT] or http://HOST[:PORT], without credentials");
    return 0;
}

int s3_client_open(location_t *location)
{
    location->s3 = calloc(1, sizeof *location->s3);
    if (location->s3 == NULL)
        return location_fail(location, EXIT_OTHER, "out of memory");
    int status = parse_path(location);
    if (status == 0)
        status = read_settings(location);
    return status != 0 ? status : build_url(location);
}

/* A file that cannot be used at the moment leaves the old credentials in place. */
bool s3_client_renew(location_t *location)
{
    location_t fresh;
    const size_t bytes = S3_REGION * sizeof *location->s3->settings; /* The credentials are the first settings. */
    const bool has_changed =
        location_open(&fresh, location->path) == 0 && memcmp(fresh.s3->settings, location->s3->settings, bytes) != 0;
    if (has_changed)
        memcpy(location->s3->settings, fresh.s3->settings, bytes);
    location_close(&fresh);
    return has_changed;
}

void s3_client_close(s3_client_t *client)
{
    if (client == NULL)
        return;
    curl_easy_cleanup(client->curl);
    OPENSSL_cleanse(client, sizeof *client);
    free(client);
}
