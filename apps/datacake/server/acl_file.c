#include "server/acl_file.h"

#include "input/plain.h"

#include <stdio.h>

#define FILE_MAX_BYTES (1u << 20)
#define TEXT_MAX_BYTES (4u << 20)
#define SPACES         " \t\r"

static void free_secret(text_t *text)
{
    if (text->data != NULL)
        explicit_bzero(text->data, text->size);
    text_free(text);
}

/* Returns the position of the word in the line, counting from 1, or 0 if the line lacks the word. */
static size_t find_word(const char *line, const char *word)
{
    size_t position = 1;
    for (size_t len; (len = strcspn(line += strspn(line, SPACES), SPACES "\n")) > 0; line += len, position++) {
        if (len == strlen(word) && strncmp(line, word, len) == 0)
            return position;
    }
    return 0;
}

/* Copies the lines, and keeps their numbers. A default user without a password yields to requirepass. */
static void add_lines(const acl_sources_t *sources, const char *lines, text_t *out, bool *has_default)
{
    for (size_t len; lines != NULL && *lines != 0; lines += len + (lines[len] != 0)) {
        len = strcspn(lines, "\n");
        const bool is_user = find_word(lines, "user") == 1, is_default = is_user && find_word(lines, "default") == 2;
        const bool yields =
            is_default && sources->password_rule != NULL && find_word(lines, "nopass") && find_word(lines, "on");
        if (!yields)
            text_printf(out, "%.*s %s", (int)len, lines, is_user && sources->denials != NULL ? sources->denials : "");
        text_add(out, "\n");
        *has_default |= is_default && !yields;
    }
}

bool acl_file_read(const acl_sources_t *sources, acl_file_t *file)
{
    text_t stored = TEXT_INIT(0);
    char why[PLAIN_MESSAGE_MAX];
    bool has_default = false;
    *file = (acl_file_t){.text = TEXT_INIT(TEXT_MAX_BYTES)};
    if (sources->path != NULL && plain_read_file(sources->path, FILE_MAX_BYTES, &stored, why) != 0)
        (void)snprintf(file->message, sizeof file->message, "cannot read the aclfile %.300s: %s", sources->path, why);
    else if (stored.len > 0 && strlen(stored.data) != stored.len)
        (void)snprintf(file->message, sizeof file->message, "the aclfile %.300s contains binary data", sources->path);
    add_lines(sources, stored.data, &file->text, &has_default);
    add_lines(sources, sources->lines, &file->text, &has_default);
    free_secret(&stored);
    if (sources->denials != NULL && !has_default)
        text_printf(&file->text, "user default on %s ~* &* +@all %s",
                    sources->password_rule != NULL ? sources->password_rule : "nopass", sources->denials);
    text_add(&file->text, "\n");
    if (file->text.failed)
        (void)snprintf(file->message, sizeof file->message, "the rules need more than %u MiB", TEXT_MAX_BYTES >> 20);
    return file->message[0] == 0 && cake__redis_check_acl(file->text.data, &file->requires_login, file->message) == 0;
}

void acl_file_free(acl_file_t *file)
{
    free_secret(&file->text);
}
