/* sentence.c implements sentence.h. */
#include "cluster/operations/sentence.h"

#include <stdarg.h>
#include <stdio.h>

__attribute__((format(printf, 3, 0))) static void append(cake__sentence_t *sentence, const char *separator,
                                                         const char *format, va_list arguments)
{
    size_t len = strlen(sentence->line);
    (void)snprintf(sentence->line + len, sizeof sentence->line - len, "%s", separator);
    len = strlen(sentence->line);
    (void)vsnprintf(sentence->line + len, sizeof sentence->line - len, format, arguments);
}

void cake__sentence_begin(cake__sentence_t *sentence, cake__operation_t *operation, const char *format, ...)
{
    va_list arguments;
    *sentence = (cake__sentence_t){.operation = operation};
    va_start(arguments, format);
    append(sentence, "", format, arguments);
    va_end(arguments);
}

void cake__sentence_add(cake__sentence_t *sentence, const char *format, ...)
{
    const char *separator = sentence->count++ == 0 ? "" : ", ";
    va_list arguments;
    if (sentence->count > 1 && strlen(sentence->line) >= CAKE__SENTENCE_WIDTH) {
        cake__operation_say(sentence->operation, 0, "%s,", sentence->line);
        sentence->line[0] = 0;
        separator = "  ";
    }
    va_start(arguments, format);
    append(sentence, separator, format, arguments);
    va_end(arguments);
}

void cake__sentence_end(cake__sentence_t *sentence, const char *format, ...)
{
    va_list arguments;
    if (sentence->count == 0)
        return;
    va_start(arguments, format);
    append(sentence, "", format, arguments);
    va_end(arguments);
    cake__operation_say(sentence->operation, 0, "%s", sentence->line);
}
