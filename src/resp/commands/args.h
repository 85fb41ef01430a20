/* args.h: the parsers for arguments. A function that accepts a call replies with an error before it returns false. */
#ifndef CAKE_RESP_COMMANDS_ARGS_H
#define CAKE_RESP_COMMANDS_ARGS_H

#include "resp/commands/call.h"
#include "resp/protocol/request.h"

/* Compares an argument in any case with an option in lowercase. */
bool cake__arg_is(cake_slice_t arg, const char *option);
/* Returns the index of an argument in a list of options that ends with NULL, or -1. */
int cake__arg_index(cake_slice_t arg, const char *const *options);

bool cake__arg_cursor(cake__resp_call_t *call, cake_slice_t arg, uint64_t *out);
bool cake__arg_integer(cake__resp_call_t *call, cake_slice_t arg, int64_t *out);
bool cake__arg_at_least(cake__resp_call_t *call, cake_slice_t arg, int64_t minimum, const char *error, int64_t *out);
/* The next two functions reject NaN. */
bool cake__arg_double(cake__resp_call_t *call, cake_slice_t arg, double *out);
bool cake__parse_double(cake_slice_t arg, double *out);

/* The units have the names of the options of SET. */
typedef enum cake__time_unit { CAKE__EX, CAKE__PX, CAKE__EXAT, CAKE__PXAT } cake__time_unit_t;

#define CAKE__EXPIRY_SYNTAX "EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds"

/* Converts a TTL or a time to an expiry time. The argument must be at least `minimum`. */
bool cake__arg_expiry(cake__resp_call_t *call, cake_slice_t arg, cake__time_unit_t unit, int64_t minimum,
                      int64_t *unix_ms);

#define CAKE__FLOAT_TEXT 5000u /* The greatest long double has 4,933 digits. */

/* Adds the argument to the number in *text, and points *text to the sum in a buffer of CAKE__FLOAT_TEXT bytes. The
 * error is the reply if *text is not a number. */
bool cake__arg_add_float(cake__resp_call_t *call, cake_slice_t arg, const char *error, char *buffer,
                         cake_slice_t *text);

/* Accepts the units of Redis: k, m and g are powers of 1000, and kb, mb and gb are powers of 1024. */
bool cake__parse_size(cake_slice_t text, uint64_t *bytes);

/* Matches a pattern in the syntax of KEYS. */
bool cake__glob_match(cake_slice_t pattern, cake_slice_t text);
/* Matches a pattern in any case against a name in lowercase. */
bool cake__glob_match_name(cake_slice_t pattern, const char *name);

#endif
