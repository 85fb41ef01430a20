#include "resp/server/output_limits.h"

#include <stdio.h>

#include <datacake/redis.h>

#include "resp/commands/args.h"
#include "resp/protocol/request.h"

/* CONFIG GET shows the first three names. */
static const char *const class_names[] = {"normal", "slave", "pubsub", "replica", NULL};

cake__output_limits_t cake__output_limits_default(void)
{
    return (cake__output_limits_t){
        {[CAKE__OUTPUT_REPLICA] = {256u << 20, 64u << 20, 60}, [CAKE__OUTPUT_PUBSUB] = {32u << 20, 8u << 20, 60}}};
}

/* Removes the next word from the text. The word is empty at the end. */
static cake_slice_t take_word(cake_slice_t *text)
{
    const char *letters = text->data;
    size_t start = 0;
    while (start < text->len && letters[start] == ' ')
        start++;
    size_t end = start;
    while (end < text->len && letters[end] != ' ')
        end++;
    *text = cake__slice(letters + end, text->len - end);
    return cake__slice(letters + start, end - start);
}

const char *cake__output_limits_parse(cake_slice_t text, cake__output_limits_t *limits)
{
    cake__output_limits_t parsed = *limits;
    for (cake_slice_t name; text.len > 0 && (name = take_word(&text)).len > 0;) {
        const cake_slice_t hard = take_word(&text), soft = take_word(&text), seconds = take_word(&text);
        const int index = cake__arg_index(name, class_names);
        int64_t soft_s;
        if (seconds.len == 0)
            return "Wrong number of arguments in buffer limit configuration.";
        if (index < 0)
            return "Invalid client class specified in buffer limit configuration.";
        cake__output_limit_t *limit = &parsed.of[index == CAKE__OUTPUT_CLASSES ? CAKE__OUTPUT_REPLICA : index];
        if (!cake__parse_size(hard, &limit->hard_bytes) || !cake__parse_size(soft, &limit->soft_bytes) ||
            !cake__resp_integer(seconds, &soft_s) || soft_s < 0)
            return "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
        limit->soft_s = (uint64_t)soft_s;
    }
    *limits = parsed;
    return NULL;
}

void cake__output_limits_format(const cake__output_limits_t *limits, char out[CAKE__OUTPUT_LIMITS_TEXT])
{
    size_t len = 0;
    for (size_t i = 0; i < CAKE__OUTPUT_CLASSES; i++) {
        const cake__output_limit_t *limit = &limits->of[i];
        len += (size_t)snprintf(out + len, CAKE__OUTPUT_LIMITS_TEXT - len, "%s%s %llu %llu %llu", i == 0 ? "" : " ",
                                class_names[i], (unsigned long long)limit->hard_bytes,
                                (unsigned long long)limit->soft_bytes, (unsigned long long)limit->soft_s);
    }
}

const char *cake_redis_check_output_limits(const char *text)
{
    cake__output_limits_t limits = cake__output_limits_default();
    return text == NULL ? NULL : cake__output_limits_parse(cake__slice_str(text), &limits);
}
