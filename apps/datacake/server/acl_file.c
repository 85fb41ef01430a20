#include "server/acl_file.h"

#include "input/plain.h"

#include <stdio.h>

#define FILE_MAX_BYTES (1u << 20)

/* The lines of the file come first, so that an error has the right line number. */
bool acl_file_read(const acl_sources_t *sources, acl_file_t *file)
{
    *file = (acl_file_t){.text = TEXT_INIT(0)};
    char why[PLAIN_MESSAGE_MAX], *message = file->summary.message;
    if (sources->path != NULL && plain_read_file(sources->path, FILE_MAX_BYTES, &file->text, why) != 0)
        (void)snprintf(message, CAKE__REDIS_MESSAGE_MAX, "cannot read the aclfile %.300s: %s", sources->path, why);
    else if (file->text.len > 0 && strlen(file->text.data) != file->text.len)
        (void)snprintf(message, CAKE__REDIS_MESSAGE_MAX, "the aclfile %.300s contains binary data", sources->path);
    if (*message != 0)
        return false;
    file->text.max = 0;
    text_printf(&file->text, "\n%s", sources->lines != NULL ? sources->lines : "");
    if (file->text.failed)
        (void)snprintf(message, CAKE__REDIS_MESSAGE_MAX, "out of memory");
    file->users =
        (cake__redis_acl_t){file->text.data, sources->denials, sources->password_rule, sources->opens_channels};
    return !file->text.failed && cake__redis_check_acl(&file->users, &file->summary) == 0;
}

void acl_file_free(acl_file_t *file)
{
    text_free_secret(&file->text);
}
