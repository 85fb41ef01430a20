/* resp.h encodes Redis commands, and has helpers for the replies that hiredis decodes. */
#ifndef DATACAKE_APP_REDIS_CLIENT_RESP_H
#define DATACAKE_APP_REDIS_CLIENT_RESP_H

#include "common/text.h"

#include <hiredis/hiredis.h>

#define NUMBER_TEXT_MAX 20u

static inline cake_slice_t number_word(char digits[NUMBER_TEXT_MAX], uint64_t number)
{
    const char *first = digits_before(digits + NUMBER_TEXT_MAX, number);
    return (cake_slice_t){first, (size_t)(digits + NUMBER_TEXT_MAX - first)};
}

/* These macros build a command, whose words are valid until the end of the enclosing block:
 *
 *   resp_add_command(&text, WORDS(WORD("PEXPIREAT"), key, NUMBER(expires_ms))); */
#define WORD(string)   cake_slice_str(string)
#define NUMBER(number) number_word((char[NUMBER_TEXT_MAX]){0}, (number))
#define WORDS(...)                                                                                                     \
    (resp_words_t)                                                                                                     \
    {                                                                                                                  \
        (const cake_slice_t[]){__VA_ARGS__}, sizeof((const cake_slice_t[]){__VA_ARGS__}) / sizeof(cake_slice_t)        \
    }

typedef struct resp_words {
    const cake_slice_t *words;
    size_t count;
} resp_words_t;

/* A command is a header with the number of its words, followed by the words. */
void resp_add_header(text_t *out, size_t count);
void resp_add_word(text_t *out, cake_slice_t word);
void resp_add_command(text_t *out, resp_words_t command);

/* Returns a decoder without a limit on the length of arrays, or NULL if there is no memory. */
redisReader *resp_decoder_new(void);

/* Decodes one command. Returns NULL if there is no memory. */
redisReply *resp_decode(cake_slice_t command);

/* Returns the bytes of a string, status or error, and an empty slice for any other reply. */
cake_slice_t reply_bytes(const redisReply *reply);
const char *reply_text(const redisReply *reply);

/* Returns the decimal number at the start of a string, or 0. */
uint64_t reply_number(const redisReply *reply);

/* Returns an element of an array. If the element does not exist, the function returns a nil reply. */
const redisReply *reply_at(const redisReply *reply, size_t index);

/* Returns the value of a field in an array of alternating names and values, or a nil reply. */
const redisReply *reply_field(const redisReply *reply, const char *name);

/* These functions return whether the word or reply is one of these space-separated words. Case is ignored. */
bool word_is_among(cake_slice_t word, const char *words);
bool reply_is_among(const redisReply *reply, const char *words);

/* Returns whether the reply is an error with one of these space-separated codes. */
bool reply_has_code(const redisReply *reply, const char *codes);

/* Returns the text after "NAME:" in a reply to INFO, up to the end of the reply. Returns "" if the field is missing. */
const char *info_field(const redisReply *info, const char *name);

#endif
