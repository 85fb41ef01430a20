/* sentence.h adds a sentence with a list of any length to the message of an operation.
 *
 * An operator confirms the losses that such a list names, so no item is omitted. A long list continues after a comma on
 * further lines, which begin with two spaces. */
#ifndef CAKE_CLUSTER_OPERATIONS_SENTENCE_H
#define CAKE_CLUSTER_OPERATIONS_SENTENCE_H

#include "cluster/operations/operation.h"

#define CAKE__SENTENCE_WIDTH 240u /* The next item starts a new line once a line has this many bytes. */

typedef struct cake__sentence {
    cake__operation_t *operation;
    size_t count; /* The list has this many items. */
    char line[CAKE__OPERATION_LINE_MAX];
} cake__sentence_t;

/* Starts the sentence with the text that precedes the first item. */
__attribute__((format(printf, 3, 4))) void cake__sentence_begin(cake__sentence_t *sentence,
                                                                cake__operation_t *operation, const char *format, ...);
__attribute__((format(printf, 2, 3))) void cake__sentence_add(cake__sentence_t *sentence, const char *format, ...);
/* Ends the sentence with the text that follows the last item. A list without items adds nothing to the message. */
__attribute__((format(printf, 2, 3))) void cake__sentence_end(cake__sentence_t *sentence, const char *format, ...);

#endif
