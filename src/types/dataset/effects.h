/* effects.h: the changes of a dataset, as they are stored in the log and in snapshots.
 *
 *      u8 type, plus 128 if the database and the key are those of the previous effect | u8 database | key | arguments
 *
 * Numbers are varints, and strings start with a varint length. The arguments are the members that each type lists. */
#ifndef CAKE_TYPES_EFFECTS_H
#define CAKE_TYPES_EFFECTS_H

#include "base/bytes.h"
#include "types/encoding/owner.h"

typedef enum cake__effect_type {
    CAKE__EFFECT_SET,     /* value, expires_ms: The key becomes a string. */
    CAKE__EFFECT_PATCH,   /* value, expires_ms, head, tail: The string keeps only its first and its last bytes. */
    CAKE__EFFECT_DELETE,  /* The key is deleted. */
    CAKE__EFFECT_EXPIRE,  /* expires_ms: The key gets this expiry time, or loses its TTL if the time is 0. */
    CAKE__EFFECT_PUT,     /* value, expires_ms, name, kind: A member is written, which may create its collection. */
    CAKE__EFFECT_REMOVE,  /* name: A member is removed. The last member takes its key with it. */
    CAKE__EFFECT_FLUSH,   /* All keys of the database are deleted. */
    CAKE__EFFECT_SWAP,    /* other_db: The two databases exchange their keys. */
    CAKE__EFFECT_MESSAGE, /* value: Pub/sub messages are published. The dataset does not change. */
    CAKE__EFFECT_COMMIT,  /* version: The effects since the previous commit are those of one command. */
    CAKE__EFFECT_RENAME,  /* name, other_db: That key of that database moves to this key, which must not exist. */
    CAKE__EFFECT_AUTHOR,  /* version: This client has sent the command. The dataset does not change. */
    /* The next three types require the feature RANGES on all nodes. */
    CAKE__EFFECT_SLOW, /* The effects take much longer to apply than their size suggests (group/executor/executor.h). */
    CAKE__EFFECT_EXTEND, /* value, expires_ms, head, tail: The string, which may be missing, grows to `head` bytes with
                           * zeros, and then gets the value. `tail` is 0. */
    CAKE__EFFECT_TRIM,   /* head, tail: A list, a stream or a sorted set keeps only its first and its last members. */
    /* The next type requires the feature PIPELINES on all nodes. */
    CAKE__EFFECT_COPY, /* name, other_db: That key of that database is copied to this key, which must not exist. */
    /* The next type requires the feature DELETIONS on all nodes. It changes no key. */
    CAKE__EFFECT_DELETIONS, /* value: The shard imports the deletion journal (deletions.h) of incoming buckets. */
} cake__effect_type_t;

typedef struct cake__effect {
    cake__effect_type_t type;
    unsigned db;
    cake_slice_t key;
    cake_slice_t name;
    cake_slice_t value;
    uint64_t expires_ms;
    cake__key_kind_t kind;
    uint64_t head; /* The new string consists of this many old bytes, `value`, and the last `tail` old bytes. */
    uint64_t tail;
    uint64_t other_db;
    uint64_t version;
} cake__effect_t;

/* Returns whether an effect changes keys, and is not only a note about the other effects. */
static inline bool cake__effect_changes_keys(const cake__effect_t *effect)
{
    return effect->type != CAKE__EFFECT_MESSAGE && effect->type != CAKE__EFFECT_COMMIT &&
           effect->type != CAKE__EFFECT_AUTHOR && effect->type != CAKE__EFFECT_SLOW &&
           effect->type != CAKE__EFFECT_DELETIONS;
}

typedef struct cake__effect_writer {
    cake__buf_t bytes;
    size_t key_at; /* The key of the previous effect starts at this offset, unless the offset is 0. */
    size_t key_len;
    unsigned db;
} cake__effect_writer_t;

/* Appends an effect. An error is left in writer->bytes.err. */
void cake__effect_write(cake__effect_writer_t *writer, const cake__effect_t *effect);
/* Discards the bytes from this length on, and clears the error. */
void cake__effect_writer_truncate(cake__effect_writer_t *writer, size_t len);
/* Puts the effect SLOW in front of the others, if there are any. Without memory, they stay as they are. */
void cake__effects_mark_slow(cake__effect_writer_t *writer);
/* Reads the next effect. *effect must be zeroed or hold the previous effect. Returns false at the end, or with
 * reader->err set if the bytes are malformed. */
bool cake__effect_read(cake__reader_t *reader, cake__effect_t *effect);
/* Calls `visit` for each key that the effects change, unless they change its whole database. A key may repeat. Returns
 * false as soon as `visit` does. */
bool cake__effects_visit_keys(cake_slice_t effects, bool (*visit)(void *arg, unsigned db, cake_slice_t key), void *arg);
/* Returns the highest type among the effects. */
cake__effect_type_t cake__effects_newest_type(cake_slice_t effects);

#endif
