/* The input is a redis.conf, up to its first zero byte. The rest of the input is every file that it includes, because
 * the linker redirects the access to files (CMakeLists.txt). A file is rejected with one line that names its place, or
 * gives settings that have the promised form. */
#include <glob.h>

#include "common/number.h"
#include "files.h"
#include "input/plain.h"
#include "redis_server/conf.h"

static cake_slice_t included;

int __wrap_plain_read_file(const char *path, size_t max, text_t *out, char message[PLAIN_MESSAGE_MAX])
{
    text_append(out, included.data, included.len);
    return 0;
}

int __wrap_glob(const char *pattern, int flags, int (*on_error)(const char *, int), glob_t *found)
{
    return GLOB_NOMATCH;
}

static void check_settings(const redis_conf_t *conf)
{
    uint64_t number;
    directive_t maxmemory;
    CAKE_ASSERT(parse_number(redis_conf_get(conf, SETTING_PORT, "0"), 0, UINT16_MAX, &number) == 0);
    CAKE_ASSERT(directive_find("maxmemory", &maxmemory));
    CAKE_ASSERT(parse_number(redis_conf_get(conf, maxmemory.setting, "0"), 0, UINT64_MAX >> 20, &number) == 0);
    for (size_t i = 0; i < conf->port_value_count; i++)
        (void)cake__redis_check_value((cake__redis_value_t){conf->port_values[i].setting, conf->port_values[i].text});
    /* A value must not be able to begin another line of the ACL file. */
    for (const char *line = conf->user_lines.data; line != NULL && *line != '\0'; line = strchr(line, '\n') + 1)
        CAKE_ASSERT(strncmp(line, "user ", strlen("user ")) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    redis_conf_t conf = {0};
    char *text = string_of(cake__slice(data, size));
    const size_t used = cake__min_u64(strlen(text) + 1, size);
    included = cake__slice(data + used, size - used);
    const int err = redis_conf_read_text(&conf, "redis.conf", text);
    CAKE_ASSERT(err == 0 ? *conf.message == '\0' : is_one_line(conf.message));
    CAKE_ASSERT(err != CAKE_EPARSE || strchr(conf.message, ':') != NULL);
    if (err == 0)
        check_settings(&conf);
    redis_conf_free(&conf);
    free(text);
    return 0;
}
