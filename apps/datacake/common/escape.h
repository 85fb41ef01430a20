/* escape.h decodes the escapes that Redis allows in double quotes, in redis.conf and in the manifest of an AOF. */
#ifndef DATACAKE_APP_COMMON_ESCAPE_H
#define DATACAKE_APP_COMMON_ESCAPE_H

/* Decodes \n, \r, \t, \a, \b or \xHH, and advances *at past the escape. Any other escaped byte stands for itself. *at
 * must point after the backslash, and before `end`. */
char redis_unescape(const char **at, const char *end);

#endif
