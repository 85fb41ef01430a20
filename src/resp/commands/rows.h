/* rows.h: the commands on data, by their files. Each ends with its rows, the last of which has no name.
 *
 * A command reads its words, then its keys, and only then edits and answers for good: up to its first edit it may
 * pause, and run again (transaction.h). */
#ifndef CAKE_RESP_COMMANDS_ROWS_H
#define CAKE_RESP_COMMANDS_ROWS_H

#include "resp/commands/listing.h"

/* The flags of rows. */
#define READS   0
#define WRITES  CAKE__COMMAND_WRITES
#define STORES  (CAKE__COMMAND_WRITES | CAKE__COMMAND_STORES)
#define WINS    (CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE)
#define COUNTED CAKE__COMMAND_COUNTED

extern const cake__command_t cake__bit_rows[], cake__combine_rows[], cake__draw_rows[], cake__element_rows[],
    cake__expiry_rows[], cake__geo_rows[], cake__hash_rows[], cake__set_rows[], cake__key_rows[], cake__list_rows[],
    cake__pop_rows[], cake__range_rows[], cake__refused_rows[], cake__scan_rows[], cake__score_rows[],
    cake__sort_rows[], cake__string_rows[], cake__text_rows[];
extern const cake__command_t cake__field_ttl_rows[], cake__hyperloglog_rows[], cake__transfer_rows[];

/* Before the first item or behind the last one; returns how many there are then. _push: with its events (lists.c). */
size_t cake__list_add(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count,
                      bool in_front);
size_t cake__push(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count, bool in_front);

/* Returns the position of the key after the STORE option of SORT, or 0 (sort.c). */
size_t cake__sort_target(const cake_slice_t *args, size_t count);
/* Returns the position of the key after STORE or STOREDIST in GEORADIUS or GEORADIUSBYMEMBER, or 0 (geo.c). */
size_t cake__geo_target(const cake_slice_t *args, size_t count);

extern const cake__command_t cake__stream_entry_rows[], cake__stream_group_rows[], cake__stream_info_rows[],
    cake__stream_pending_rows[], cake__stream_read_rows[];

/* Works like cake__command_next_key for XREAD and XREADGROUP (stream_read.c). */
size_t cake__stream_read_key(const cake_slice_t *args, size_t count, size_t after);

/* The count of a pop, which is word 2; 1 if there is none (pops.c). */
bool cake__read_taken(cake__resp_call_t *call, int64_t *count);

/* False: it has no deadline (expiry.c). */
bool cake__persist(cake__resp_call_t *call, cake_slice_t key);

/* In place of whatever the key is, with its events (strings.c). */
void cake__write_string(cake__resp_call_t *call, cake_slice_t key, cake_slice_t text, uint64_t expires_ms,
                        const char *event);
/* A copy to change and to free, with zeros up to `len` bytes. NULL: it is too long, or memory is short (texts.c). */
uint8_t *cake__copy_string(cake__resp_call_t *call, cake_slice_t text, uint64_t len);
/* The bytes or bits from..to of `count`. A range that ends before the first one has that one (texts.c). */
cake__span_t cake__string_span(size_t count, int64_t from, int64_t to);

#endif
