#include "redis_client/resp.h"

#include <stdlib.h>
#include <strings.h>

static void add_length(text_t *out, char type, size_t length)
{
    char line[NUMBER_TEXT_MAX + 3];
    char *end = line + sizeof(line) - 2;
    char *first = digits_before(end, length) - 1;
    *first = type;
    end[0] = '\r';
    end[1] = '\n';
    text_append(out, first, (size_t)(end + 2 - first));
}

void resp_add_header(text_t *out, size_t count)
{
    add_length(out, '*', count);
}

void resp_add_word(text_t *out, cake_slice_t word)
{
    add_length(out, '$', word.len);
    text_append(out, word.data, word.len);
    text_append(out, "\r\n", 2);
}

void resp_add_command(text_t *out, resp_words_t command)
{
    resp_add_header(out, command.count);
    for (size_t i = 0; i < command.count; i++)
        resp_add_word(out, command.words[i]);
}

redisReader *resp_decoder_new(void)
{
    redisReader *decoder = redisReaderCreate();
#if HIREDIS_MAJOR >= 1
    if (decoder != NULL)
        decoder->maxelements = 0;
#endif
    return decoder;
}

redisReply *resp_decode(cake_slice_t command)
{
    void *reply = NULL;
    redisReader *decoder = resp_decoder_new();
    if (decoder == NULL)
        return NULL;
    if (redisReaderFeed(decoder, command.data, command.len) == REDIS_OK)
        (void)redisReaderGetReply(decoder, &reply);
    redisReaderFree(decoder);
    return reply;
}

cake_slice_t reply_bytes(const redisReply *reply)
{
    return reply->str == NULL ? WORD("") : (cake_slice_t){reply->str, reply->len};
}

const char *reply_text(const redisReply *reply)
{
    return reply->str == NULL ? "" : reply->str;
}

uint64_t reply_number(const redisReply *reply)
{
    return strtoull(reply_text(reply), NULL, 10);
}

const redisReply *reply_at(const redisReply *reply, size_t index)
{
    static const redisReply nil = {.type = REDIS_REPLY_NIL};
    return reply->type == REDIS_REPLY_ARRAY && index < reply->elements ? reply->element[index] : &nil;
}

const redisReply *reply_field(const redisReply *reply, const char *name)
{
    size_t index = 0;
    while (index < reply->elements && !reply_is_among(reply_at(reply, index), name))
        index += 2;
    return reply_at(reply, index + 1);
}

static bool is_among(const char *text, size_t text_len, const char *words)
{
    for (size_t len; (len = strcspn(words, " ")) > 0; words += len + (words[len] == ' '))
        if (len == text_len && strncasecmp(words, text, len) == 0)
            return true;
    return false;
}

bool word_is_among(cake_slice_t word, const char *words)
{
    return is_among(word.data, word.len, words);
}

bool reply_is_among(const redisReply *reply, const char *words)
{
    return reply->str != NULL && is_among(reply->str, reply->len, words);
}

bool reply_has_code(const redisReply *reply, const char *codes)
{
    return reply->type == REDIS_REPLY_ERROR && is_among(reply->str, strcspn(reply->str, " "), codes);
}

const char *info_field(const redisReply *info, const char *name)
{
    const size_t len = strlen(name);
    for (const char *line = info->str; line != NULL && (line = strchr(line, '\n')) != NULL;)
        if (strncmp(++line, name, len) == 0 && line[len] == ':')
            return line + len + 1;
    return "";
}
