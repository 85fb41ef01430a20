/* lines.h: documents as lines of text: NDJSON, as the server takes and gives it, and TSV for imports. */
#ifndef DATACAKE_APP_LINES_H
#define DATACAKE_APP_LINES_H

#include "common/json_view.h"

#include <datacake/hlc.h>

#define LINE_MESSAGE_MAX 160
#define BYTE_ORDER_MARK  "\xef\xbb\xbf"

/* What a line is:
 *
 *   {"key": K, "value": V}                           a document, or with "delete": true the end of one
 *   {"map": K, "field": NAME, "value": V}
 *   {"set": K, "member": NAME}
 *   {"sorted": K, "member": NAME, "score": NUMBER}   "inf" and "-inf" are numbers, too
 *   {"counter": K, "value": NUMBER}                  a whole one
 *   {"list": K, "position": NAME, "value": V}        an item of a list
 *   {"map": K, "expires": TIME}                      the same of a set and so on: it ends as a whole */
typedef enum line_kind {
    LINE_DOCUMENT,
    LINE_FIELD,
    LINE_MEMBER,
    LINE_SCORED,
    LINE_COUNTER,
    LINE_ITEM,
    LINE_KINDS
} line_kind_t;

/* How the members of a line are called. number may be NULL, and for documents and counters name is. */
typedef struct line_names {
    const char *key, *name, *number;
} line_names_t;

extern const line_names_t line_names[LINE_KINDS];

/* The slices are valid until line_free; they may also point into the text that was parsed. */
typedef struct line {
    line_kind_t kind;
    cake_slice_t key, value;
    cake_slice_t name; /* of a field or member */
    double score;
    int64_t number;      /* a counter's value */
    uint64_t expires_ms; /* Unix; 0: it stays */
    bool is_delete;
    bool is_dump; /* The value is the dump of a key of a consistent database. */
    bool is_end;  /* of a whole map, set or counter */
    json_view_t root;
    json_view_members_t members; /* These members of the root have a meaning in some kind of line. */
    text_t decoded_key, decoded_name, decoded_value;
    char message[LINE_MESSAGE_MAX]; /* why it was refused */
} line_t;

/* K, NAME and V are a string or {"base64": "..."}. K and NAME may also be a number, and V may be any JSON value; these
 * stand for their exact text. "expires" is an RFC 3339 time, and "ttl" is a number of seconds from now. Further members
 * are ignored. CAKE_EPARSE; CAKE_EINVAL (key or expiry out of bounds); CAKE_ETOOBIG; CAKE_ENOMEM. Call line_free in any
 * case. */
int line_parse(line_t *line, const char *text, size_t len, size_t max_value_bytes);
/* Works like line_parse, for a consistent database. A key may have any length, and a line may be {"key": K, "dump":
 * BASE64}. The lines of collections and counters are errors. */
int line_parse_consistent(line_t *line, const char *text, size_t len, size_t max_value_bytes);
/* Works like line_parse, but looks only at the key, which is that of a document. */
int line_parse_key(line_t *line, const char *text, size_t len);
void line_free(line_t *line);
/* Returns the name of a member that line_parse would ignore, or a missing value. "timestamp" does not count. */
json_view_t line_ignored_member(json_view_t object);
/* Why text is no JSON: said is what the library says of it. */
void line_explain(const char *text, size_t len, const char *said, char *out, size_t size);

/* Makes such a line of JSON, with its newline, from "key<TAB>value". Escapes are \t \n \r \\ and \x with two hex
 * digits. CAKE_EPARSE: there is no tab. CAKE_ENOMEM. */
int line_from_tsv(text_t *out, const char *text, size_t len);
/* Makes the line that deletes a key, from the key with the same escapes. CAKE_ENOMEM. */
int line_from_key(text_t *out, const char *text, size_t len);

/* Writes any bytes with these escapes, as text that a terminal can show and line_from_key reads back. A byte order mark
 * is escaped, too, since it would be dropped from the first line of a file. */
void line_escape(text_t *out, cake_slice_t bytes);
void line_unescape(text_t *out, const char *text, size_t len);

/* Writes a document as a line of JSON. value NULL: only its key. timestamp 0, expires_ms 0: none. */
void line_write(text_t *out, cake_slice_t key, const cake_slice_t *value, uint64_t timestamp, uint64_t expires_ms);
/* Writes the line of a key that is not a string, from its dump. */
void line_write_dump(text_t *out, cake_slice_t key, cake_slice_t dump, uint64_t expires_ms);
/* Writes what is no document, from its kind, key, name, value, score, number, expires_ms and is_end. */
void line_write_element(text_t *out, const line_t *line, uint64_t timestamp);
/* What the JSON of a line stands for; LINE_KINDS: none of these. */
line_kind_t line_kind_of(json_view_t object);

/* "2026-11-22T10:20:30.123Z". Returns out. */
const char *line_time(uint64_t unix_ms, char out[CAKE_HLC_TEXT_MAX]);

#endif
