/* token.c: see token.h. */
#include "input/token.h"

#include <stdio.h>
#include <string.h>

#define FILE_MAX (16u << 10)

static int refuse(char message[PLAIN_MESSAGE_MAX], const char *reason)
{
    snprintf(message, PLAIN_MESSAGE_MAX, "%s", reason);
    return CAKE_EPARSE;
}

static int take_line(tokens_t *tokens, char *line, char message[PLAIN_MESSAGE_MAX])
{
    line = plain_trim(line);
    size_t len = strlen(line);
    bool is_comment = line[0] == '#' && (len == 1 || plain_space(line + 1) > 0);
    if (len == 0 || is_comment)
        return 0;
    if (len > TOKEN_MAX || tokens->count == TOKENS_MAX)
        return refuse(message, len > TOKEN_MAX ? "a token must not be longer than 512 characters"
                                               : "the file contains more than 8 tokens");
    char *token = tokens->tokens[tokens->count++];
    memcpy(token, line, len);
    token[len] = 0;
    for (const char *c = token; *c != 0; c++)
        if ((unsigned char)*c <= ' ' || *c == 0x7f)
            return refuse(message, "a token must not contain spaces or control characters");
    return 0;
}

int tokens_set(const char *token, tokens_t *tokens, char message[PLAIN_MESSAGE_MAX])
{
    char line[TOKEN_MAX + 2];
    snprintf(line, sizeof line, "%s", token);
    *tokens = (tokens_t){.count = 0};
    const int err = take_line(tokens, line, message);
    explicit_bzero(line, sizeof line);
    if (err != 0 || (tokens->count == 1 && strcmp(tokens->tokens[0], token) == 0))
        return err;
    return refuse(message, "a token must not be empty, or contain spaces or control characters");
}

int tokens_read(const char *path, tokens_t *tokens, char message[PLAIN_MESSAGE_MAX])
{
    text_t text = TEXT_INIT(0);
    *tokens = (tokens_t){.count = 0};
    int err = plain_read_file(path, FILE_MAX, &text, message);
    if (err == 0 && text.len > 0 && strlen(text.data) != text.len)
        err = refuse(message, "the file contains binary data");
    for (char *line = text.data, *next; line != NULL && err == 0; line = next) {
        next = strchr(line, '\n');
        if (next != NULL)
            *next++ = 0;
        err = take_line(tokens, line, message);
    }
    if (err == 0 && tokens->count == 0)
        err = refuse(message, "the file contains no token");
    text_free_secret(&text);
    return err;
}

bool tokens_have(const tokens_t *tokens, const char *given)
{
    size_t given_len = strlen(given);
    bool has = false;
    for (size_t i = 0; i < tokens->count; i++) {
        const char *token = tokens->tokens[i];
        size_t len = strlen(token);
        unsigned differences = len != given_len;
        for (size_t k = 0; k < len && len == given_len; k++)
            differences |= (unsigned char)(token[k] ^ given[k]);
        has = has || differences == 0;
    }
    return has;
}
