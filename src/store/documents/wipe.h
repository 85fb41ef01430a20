/* wipe.h: emptying a collection: all documents of it that are older are gone, on every node.
 *
 *   a document of it   FF KIND NAME 00 00 REST     NAME has no two zero bytes in a row (types/encoding/record.h)
 *   its wipe           FF w KIND NAME 00 00
 *
 * A wipe is a tombstone that travels with a value, by which it is known: programs may have such keys, too. A node that
 * has it makes tombstones of the older documents of the collection, whenever they arrive: in its set and its storage,
 * under their own dots and stamps. It does that by itself, a part at a time. So to empty a collection is one write,
 * however large it is, and nothing is sent for its documents. Like any tombstone it is dropped once all replicas have
 * it, and besides all that it could still take is here (settled.h).
 *
 * A wipe may be as of an earlier time: then it stands in the place of a version of that time (crdt/extension.h), and
 * takes what is older than that.
 *
 * What a repair has written anew is taken by the age of its original (catching_up/reissues.h), and a share by when it
 * began (types/encoding/share.h). Others may have dropped the wipe before they get such a version, and H does not hold
 * it off, so its end is written and sent: an extension whose deadline has passed. */
#ifndef CAKE_STORE_WIPE_H
#define CAKE_STORE_WIPE_H

#include "base/bytes.h"
#include "base/deadline.h"
#include "store/documents/task.h"
#include "store/store.h"

#define CAKE__WIPE_KIND  'w'
#define CAKE__SHARE_KIND 's'            /* of a counter */
#define CAKE__SHARE_MARK "\0\xff/adds/" /* a share of an element ends with it, and a run (types/encoding/element.h) */
#define CAKE__WIPE_VALUE "datacake wipe 1"
/* Format 2 spares a counter share that began before the tombstone and was incremented after it. The writer of such a
 * tombstone has recorded how much of each share it had seen (types/engine/counter.c). */
#define CAKE__WIPE_VALUE_2 "datacake wipe 2"

static inline bool cake__wipe_is_format_2(cake_slice_t value)
{
    return cake__slice_equal(value, cake__slice_str(CAKE__WIPE_VALUE_2));
}

/* A document of the application may have the key of a collection tombstone, but has another value. */
static inline bool cake__is_wipe_value(cake_slice_t value)
{
    return cake__slice_equal(value, cake__slice_str(CAKE__WIPE_VALUE)) || cake__wipe_is_format_2(value);
}

/* The documents of a collection that are to become tombstones. */
typedef struct cake__sweeping {
    cake__list_t link; /* in wipes->waiting or ->running, or in lane->sweepings until its wipe is committed */
    cake__held_t *keyspace;
    cake_hlc_t below;
    bool is_done;
    bool has_shares; /* so values have to be read */
    size_t prefix_len;
    uint8_t prefix[];
} cake__sweeping_t;

typedef struct cake__wipe_key {
    uint8_t data[CAKE_KEY_MAX];
    size_t len;
} cake__wipe_key_t;

/* Of a store. Those that run are of one keyspace. */
typedef struct cake__wipes {
    cake__list_t waiting, running;
    cake_timer_t timer;
    bool is_running; /* a step: documents are looked for, then their rows are written */
    cake_work_t work;
    cake__task_t task;
    cake_write_t *rows; /* what this step has found */
    size_t row_count;
    cake__value_t *ends;   /* of those of them that are taken by their age; NULL: none so far */
    cake__buf_t keys;      /* of the rows */
    cake_hlc_t below;      /* of the collection that is looked at */
    cake__wipe_key_t last; /* the key up to which the first one was looked at before; empty: none */
    bool has_values;       /* it is read with them */
    bool spares_shares;    /* The collection's tombstone has format 2. */
    int err;
} cake__wipes_t;

static inline bool cake__may_be_collected(cake_slice_t key)
{
    return key.len > 4 && *(const uint8_t *)key.data == 0xff;
}

/* The key of the wipe for a document, or for what all documents of a collection begin with. False: it is of none. */
bool cake__wipe_key(cake_slice_t document, cake__wipe_key_t *out);
/* Whether the key is FF kind KIND NAME 00 00, and no more. */
bool cake__names_collection(cake_slice_t key, uint8_t kind);
bool cake__is_wipe(const cake__value_t *document);
/* Returns whether a sweep may have deleted this record, and if so, the key of its collection tombstone. Such a record
 * has the dot of a write that is still live on other replicas, so it must not reach them without that tombstone. */
bool cake__may_be_swept(const cake_record_t *record, const cake__value_t *document, cake__wipe_key_t *wipe);
bool cake__is_element_share(cake_slice_t document);
/* The time by which wipes and ends take a document: that of its version, of its original, or when a share began. */
cake_hlc_t cake__wipe_age(const cake__value_t *document, const cake_record_t *record);

/* ---- loop thread ---- */
/* Whether a wipe that is known here takes this version of a document. change: the set together with that; or NULL. */
bool cake__wipe_takes(const cake__held_t *keyspace, const cake__set_change_t *change, cake_slice_t key,
                      const cake_record_t *record);

/* Returns whether the document is a counter share that began before such a collection tombstone. */
bool cake__wipe_takes_share(const cake__held_t *keyspace, const cake__set_change_t *change,
                            const cake__value_t *document);

/* Whether documents that wipes up to this stamp take may still be there. */
bool cake__wipes_are_taking(const void *keyspace, cake_hlc_t stamp);
/* Returns the greatest stamp of the wipes that are still taking documents of the keyspace, or 0. */
cake_hlc_t cake__wipes_latest(const cake__held_t *keyspace);

/* ---- for lane.c: of the writes of a batch ---- */
/* The row of a staged document, which may be a wipe, or be taken by one. CAKE_ENOMEM */
int cake__wipe_row(struct cake__commit_lane *lane, cake__held_t *keyspace, const cake__staged_t *staged,
                   cake_write_t *row);
void cake__wipes_finish(struct cake__commit_lane *lane, int err);

/* ---- loop thread, or before the loop knows the store ---- */
int cake__wipe_loaded(cake__held_t *keyspace, const cake_row_t *row);
void cake__wipes_start(cake_store_t *store);
void cake__wipes_free(cake_store_t *store);

#endif
