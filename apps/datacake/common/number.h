/* number.h parses numbers. */
#ifndef DATACAKE_APP_COMMON_NUMBER_H
#define DATACAKE_APP_COMMON_NUMBER_H

#include <stdint.h>

/* Accepts only digits. Returns 0, or -1 if the text is no number between least and most. */
int parse_number(const char *text, uint64_t least, uint64_t most, uint64_t *out);
/* Returns the ID of a group, which is written as 16 hexadecimal digits, or 0 if the text is not such an ID. */
uint64_t parse_group_id(const char *text);
/* The same for the token of a listing of losses, which has 8 digits. */
uint32_t parse_token(const char *text);

#endif
