/* warnings.h: warnings about input that is valid, but may not be read as the user meant it. */
#ifndef DATACAKE_APP_WARNINGS_H
#define DATACAKE_APP_WARNINGS_H

#include "common/text.h"

typedef enum warning {
    WARNING_HEADER = 1,
    WARNING_ESCAPES = 2,
    WARNING_QUOTES = 4,
    WARNING_CONSUL = 8,
    WARNING_FIELD = 16,
    WARNING_DUPLICATE = 32,
} warning_t;

typedef struct row_hashes {
    uint64_t key; /* The hash of the key is 0 only in a free slot. */
    uint64_t row;
} row_hashes_t;

typedef struct warnings {
    unsigned found;     /* These warnings apply to the current document. */
    unsigned reported;  /* Each warning is reported only once per file. */
    unsigned examined;  /* So many documents have been examined. */
    char field[200];    /* This is the text of WARNING_FIELD. */
    row_hashes_t *rows; /* A hash table with linear probing holds the rows so far, by their keys. */
    size_t row_count;
} warnings_t;

/* Examines a row of a TSV file. The first row may be a header or a title. */
void warnings_examine_row(warnings_t *warnings, cake_slice_t key, cake_slice_t value);
/* Examines a JSON document for members that the server ignores. For speed, only the first documents are parsed. */
void warnings_examine_json(warnings_t *warnings, const text_t *document);
/* Looks for a different row with the same key among the first 500,000 rows. Returns false without memory. */
bool warnings_examine_key(warnings_t *warnings, cake_slice_t key, const text_t *row);
/* Returns the text of a new warning about the current document, or NULL if there are no more. */
const char *warnings_next(warnings_t *warnings);
void warnings_free(warnings_t *warnings);

#endif
