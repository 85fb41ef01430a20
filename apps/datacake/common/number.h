/* number.h parses decimal numbers. */
#ifndef DATACAKE_APP_COMMON_NUMBER_H
#define DATACAKE_APP_COMMON_NUMBER_H

#include <stdint.h>

/* Accepts only digits. Returns 0, or -1 if the text is no number between least and most. */
int parse_number(const char *text, uint64_t least, uint64_t most, uint64_t *out);

#endif
