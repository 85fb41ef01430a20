/* format.h: what the pieces of a file mean. Each becomes a line of NDJSON, as the server takes it. */
#ifndef DATACAKE_APP_FORMAT_H
#define DATACAKE_APP_FORMAT_H

#include "common/lines.h"
#include "input/cutter.h"
#include "input/table.h"
#include "input/warnings.h"

#define FORMAT_MESSAGE_MAX 240

typedef enum format_kind {
    FORMAT_UNKNOWN,
    FORMAT_JSON,   /* {"key": ..., "value": ...}, or any objects with --key-field */
    FORMAT_TSV,    /* key, tab, value */
    FORMAT_CSV,    /* a table with a header */
    FORMAT_ETCD,   /* etcdctl get -w json */
    FORMAT_CONSUL, /* consul kv export */
    FORMAT_REDIS,  /* JSON lines of redis-dump */
    FORMAT_KEYS,   /* a key per line, to be deleted */
} format_kind_t;

/* This enum says how the cells of a TSV file are written. */
typedef enum tsv_cells {
    TSV_AUTO,    /* Escapes are decoded, and the contents of the file decide about quotes. */
    TSV_ESCAPED, /* Escapes are decoded, and quotes are data. */
    TSV_QUOTED,  /* Cells are quoted as in CSV, and backslashes are data. */
    TSV_LITERAL, /* Quotes and backslashes are data. */
} tsv_cells_t;

/* Only one database of a Redis dump is read, because equal keys of two databases would overwrite each other. */
typedef struct format_db {
    uint64_t number;
    bool is_selected; /* The user has chosen the number. Otherwise the first key decides. */
    bool is_seen;     /* The dump has a key in this database. */
} format_db_t;

typedef struct format {
    format_kind_t kind;
    const char *key_field, *value_field; /* NULL: not given */
    bool is_guess;                       /* kind is: a whole document may tell more */
    bool is_list;                        /* with is_guess: of documents */
    uint64_t now_ms;                     /* Unix time from which a ttl counts; 0: the first one sets it */
    bool is_quoted;                      /* a TSV from a spreadsheet: cells have quotes as in CSV */
    char delimiter;                      /* of CSV */

    tsv_cells_t cells;
    bool has_quoted_cells; /* A TSV line has quotes that cannot be JSON, so all quoted cells lose their quotes. */
    format_db_t db;
    warnings_t warnings;
    text_t key, name; /* These hold the decoded key and element name of the current document. */

    struct {                           /* of a collection, which is a document for each field or member */
        text_t text;                   /* This is a copy of the collection's JSON. */
        json_view_iterator_t elements; /* The iterator is at the element that comes next. */
        line_t line;                   /* kind and key */
        uint64_t ends_ms;              /* all of it; 0: never */
        bool has_element;
    } rest;

    text_t made;             /* what is made for one document: decoded strings, a row as an object */
    table_row_t header, row; /* of CSV */
    size_t key_column, value_column;
    bool has_header;
    char message[FORMAT_MESSAGE_MAX]; /* why a piece or the file was refused */
} format_t;

/* By --format, or UNKNOWN. */
format_kind_t format_parse(const char *name);
const char *format_name(format_kind_t kind); /* for people: "an export of Consul" */

/* By the file's name and how its text begins. UNKNOWN: it is none of these. */
format_kind_t format_guess(const char *path, const char *text, size_t len);
/* The same of text that is JSON. */
format_kind_t format_guess_json(const char *text, size_t len);
/* False: no line of the text begins as JSON does, or what frames it, such as ``` or a comment, has to go first. */
bool format_may_be_json(const char *text, size_t len);
/* How the text of a format is cut. */
cutter_kind_t format_cut(format_kind_t kind, const char *text, size_t len);

/* Notes what a piece of a TSV file or Redis dump reveals about the whole file, without converting the piece.
 * Returns CAKE_EINVAL if the file has to be refused, and otherwise 0. */
int format_survey(format_t *format, const text_t *piece);
/* Whether the last piece holds more documents: format_line gives the next one. */
bool format_has_more(const format_t *format);
/* Appends a line to out. CAKE_ENOTFOUND: the piece holds no document, such as a header or an empty row. CAKE_EPARSE:
 * this one is refused. CAKE_EINVAL: the whole file is. CAKE_ENOMEM. */
int format_line(format_t *format, const text_t *piece, text_t *out);
void format_free(format_t *format);

#endif
