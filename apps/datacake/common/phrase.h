/* phrase.h formats the parts of messages. */
#ifndef DATACAKE_APP_COMMON_PHRASE_H
#define DATACAKE_APP_COMMON_PHRASE_H

#include <inttypes.h>
#include <stdio.h>

/* A function that returns this struct can be called in the arguments of printf. */
typedef struct phrase {
    char text[96];
} phrase_t;

/* Returns a count with its noun, such as "1 day" or "3 days". */
static inline phrase_t phrase_count(int64_t count, const char *noun)
{
    phrase_t phrase;
    snprintf(phrase.text, sizeof phrase.text, "%" PRId64 " %s%s", count, noun, count == 1 ? "" : "s");
    return phrase;
}

#endif
