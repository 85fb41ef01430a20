/* wire.h: what nodes send each other about registers. A call and its reply have a head, and then items or answers, for
 * any number of keys. Nodes of 0.1.0 have no such service.
 *
 * A register's *name* is its keyspace, a zero byte, and its key. */
#ifndef CAKE_REGISTER_WIRE_H
#define CAKE_REGISTER_WIRE_H

#include "paxos/row.h"

#define CAKE__NAME_MAX CAKE_KEY_MAX

/* Each has its own calls: nothing waits for a disk that does not need it. */
typedef enum cake__way {
    CAKE__WAY_READ,  /* ASK */
    CAKE__WAY_WRITE, /* all other items */
    CAKE__WAY_MAIL,  /* forwarded changes and their results; the reply only says that they have come */
    CAKE__WAYS
} cake__way_t;

/* How far a storage had come in one run: the batches that it has written (rollback_guard.c). */
typedef struct cake__progress {
    uint64_t storage, run, serial;
} cake__progress_t;

typedef struct cake__register_head {
    uint16_t node_id;
    uint32_t process; /* as membership knows it */
    cake__progress_t own;
    uint64_t first_serial;  /* of this run */
    cake__progress_t yours; /* as the sender has heard it */
    uint64_t target;        /* the storage that a call is for */
    uint64_t highest;
    bool is_refusal; /* a reply without answers */
    cake__configuration_t configuration;
} cake__register_head_t;

void cake__put_register_head(cake__buf_t *out, const cake__register_head_t *head);
void cake__get_register_head(cake__reader_t *reader, cake__register_head_t *out);
void cake__put_progress(cake__buf_t *out, const cake__progress_t *progress);
cake__progress_t cake__get_progress(cake__reader_t *reader);

typedef enum cake__item_kind {
    CAKE__ITEM_ASK,
    CAKE__ITEM_PREPARE, /* ballot */
    CAKE__ITEM_ACCEPT,  /* row; ballot: next */
    CAKE__ITEM_COLLECT, /* ballot */
    CAKE__ITEM_COPY,    /* row */
    CAKE__ITEM_RAISE,   /* no name; ballot: number is the floor, run is gone */
    CAKE__ITEM_LIST, /* the rows behind the name. The answer has them as its row: a name and a row each, as strings */
    CAKE__ITEM_KINDS
} cake__item_kind_t;

typedef struct cake__register_item {
    cake__item_kind_t kind;
    cake_slice_t name;
    cake__ballot_t ballot;
    cake_slice_t row;
} cake__register_item_t;

void cake__put_register_item(cake__buf_t *out, const cake__register_item_t *item);
/* False: there is none, or it is malformed, and the reader says so. Its row is well-formed. */
bool cake__get_register_item(cake__reader_t *reader, cake__register_item_t *out);

typedef enum cake__verdict {
    CAKE__SAYS_NOT_NOW, /* also: no answer came */
    CAKE__SAYS_NO,
    CAKE__SAYS_YES,
    CAKE__SAYS_MORE, /* yes, and a list goes on */
    CAKE__VERDICTS
} cake__verdict_t;

typedef struct cake__register_answer {
    cake__verdict_t verdict;
    uint64_t floor; /* with NO: the greatest number in the way */
    uint64_t gone;
    cake_slice_t row;
} cake__register_answer_t;

void cake__put_register_answer(cake__buf_t *out, const cake__register_answer_t *answer);
/* NOT_NOW where there is none. Its row is not looked at. */
cake__register_answer_t cake__get_register_answer(cake__reader_t *reader);

/* A change on its way to a proposer, or its result on the way back. */
typedef struct cake__letter {
    uint64_t ticket;
    bool is_result;
    bool is_alone;     /* of a result: nobody else asks for this key, so the caller may propose */
    cake_slice_t name; /* of a change, like the next */
    uint64_t timeout_ms;
    cake__paxos_change_t change; /* of a result: outcome and was_sent; for a read also value, and number: ends_ms */
} cake__letter_t;

void cake__put_letter(cake__buf_t *out, const cake__letter_t *letter);
bool cake__get_letter(cake__reader_t *reader, cake__letter_t *out);

#endif
