/* http/elements.h: fields, members and counters, many at once. */
#ifndef DATACAKE_APP_HTTP_ELEMENTS_H
#define DATACAKE_APP_HTTP_ELEMENTS_H

#include "common/lines.h"
#include "server/http/request.h"

typedef struct element {
    line_kind_t kind;
    cake_slice_t key; /* of the map, set or counter */
    cake_edit_t edit; /* its key is the name */
    int64_t number;   /* to which a counter is set */
    bool is_end;      /* the whole of it ends after edit.ttl_ms; all others of the batch are such, too */
} element_t;

/* Has to stay until the request goes on. */
typedef struct elements_writing {
    request_t *request;
    atomic_size_t pending; /* writes */
    int err;               /* of the one that could not be started */
    cake_hlc_t as_of;      /* This is the value for cake_write_options_t. */
} elements_writing_t;

/* As cake_store_write_async with request_done. A batch that fails may be written in part. */
int elements_write(elements_writing_t *writing, const element_t *elements, size_t count);

#endif
