/* The input is a file or a value that a user gives to the program. Its first byte selects the parsers. */
#include "backup/s3.h"
#include "cluster/for_server.h"
#include "common/lines.h"
#include "datadir/datadir.h"
#include "files.h"
#include "input/token.h"
#include "input/users_file.h"
#include "migration/address.h"
#include "node/identity_rules.h"
#include "resp/server/output_limits.h"
#include "server/security.h"

#define VALUE_MAX_BYTES 1024u

static void read_config_file(const char *path)
{
    char message[ARGS_MESSAGE_MAX] = "";
    args_t args = {.command = &serve_command, .message = message};
    const int status = args_read_file(&args, path);
    CAKE_ASSERT(status == 0 || *message != '\0');
    args_free(&args);
}

static void read_secret_files(const char *path)
{
    char message[PLAIN_MESSAGE_MAX] = "", password[CAKE_PASSWORD_MAX + 1];
    tokens_t tokens;
    const int err = tokens_read(path, &tokens, message);
    CAKE_ASSERT(err == 0 ? tokens_have(&tokens, tokens.tokens[0]) : *message != '\0');
    if (password_read(path, password, message) == 0)
        CAKE_ASSERT(is_one_line(password));
}

/* Opening a location contacts nothing. The variables of the user's own account must not be read. */
static void read_s3_credentials(const char *path, const char *url)
{
    location_t location;
    const bool is_set = clearenv() == 0 && setenv("AWS_SHARED_CREDENTIALS_FILE", path, 1) == 0;
    CAKE_ASSERT(is_set);
    if (location_open(&location, url) == 0)
        for (s3_setting_t setting = 0; location.s3 != NULL && setting < S3_SETTINGS; setting++)
            CAKE_ASSERT(strpbrk(location.s3->settings[setting], "\r\n") == NULL);
    location_close(&location);
}

static void read_files(cake_slice_t bytes)
{
    char dir[sizeof DIR_TEMPLATE], path[FILE_PATH_BYTES];
    make_dir(dir);
    write_file(dir, "file", bytes);
    (void)snprintf(path, sizeof path, "%s/file", dir);
    read_config_file(path);
    read_secret_files(path);
    read_s3_credentials(path, "s3://bucket/prefix");
    cake__datadir_remove_tree(dir);
}

static void read_addresses(const char *text)
{
    char message[ARGS_MESSAGE_MAX], formatted[CAKE_ADDR_TEXT_MAX];
    const args_t args = {.command = &migrate_command, .message = message};
    redis_address_t address;
    cake_addr_t addr;
    if (source_address_read(&args, text, &address) == 0)
        CAKE_ASSERT(*address.host != '\0' && *address.port != '\0');
    if (cake_addr_parse(text, &addr) == 0) {
        cake_addr_format(&addr, formatted);
        CAKE_ASSERT(cake_addr_parse(formatted, &addr) == 0);
    }
    if (location_is_url(text))
        read_s3_credentials("/dev/null", text);
}

static void read_settings(const char *text)
{
    cake__output_limits_t limits = cake__output_limits_default(), again = limits;
    char formatted[CAKE__OUTPUT_LIMITS_TEXT], rule[CAKE__FLAG_RULE_TEXT];
    struct cake__cluster_options options = {0};
    if (cake__output_limits_parse(cake__slice_str(text), &limits) == NULL) {
        cake__output_limits_format(&limits, formatted);
        CAKE_ASSERT(cake__output_limits_parse(cake__slice_str(formatted), &again) == NULL);
        CAKE_ASSERT(memcmp(&limits, &again, sizeof limits) == 0);
    }
    for (const cake__flag_t *flag = cake__flags; flag->name != NULL; flag++)
        if (cake__flag_is_option(flag))
            (void)cake__flag_read_option(flag, text, &options, rule);
}

static void read_values(cake_slice_t bytes)
{
    char *text = string_of(bytes), decoded[VALUE_MAX_BYTES];
    security_t security = {0};
    text_t binary = TEXT_INIT(0);
    read_addresses(text);
    read_settings(text);
    (void)cake_hlc_parse(text, &(cake_hlc_t){0});
    (void)cake__uuid_parse(bytes, &(cake__uuid_t){0});
    (void)parse_group_id(text);
    (void)percent_decode(bytes.data, bytes.len, decoded, sizeof decoded, &(size_t){0});
    (void)base64_decode(&binary, bytes.data, bytes.len);
    const int err = security_parse_keys(&security, "keys", text);
    CAKE_ASSERT(err == 0 ? security.key_count > 0 : *security.message != '\0');
    text_free(&binary);
    free(text);
}

/* A view accepts the same JSON as Jansson. */
static void read_json(cake_slice_t bytes)
{
    json_view_t root;
    line_t line;
    json_t *tree = json_loadb(bytes.data, bytes.len, JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES, NULL);
    const int err = json_view_open(&root, bytes.data, bytes.len, JSON_REJECT_DUPLICATES, &(json_error_t){0});
    CAKE_ASSERT((err == 0) == (tree != NULL));
    CAKE_ASSERT(json_view_size(root) == json_object_size(tree) + json_array_size(tree));
    json_decref(tree);
    (void)line_parse(&line, bytes.data, bytes.len, VALUE_MAX_BYTES);
    line_free(&line);
    (void)line_parse_consistent(&line, bytes.data, bytes.len, VALUE_MAX_BYTES);
    line_free(&line);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static void (*const readers[])(cake_slice_t bytes) = {read_files, read_values, read_json};
    if (size > 0)
        readers[data[0] % CAKE_COUNT_OF(readers)](cake__slice(data + 1, size - 1));
    return 0;
}
