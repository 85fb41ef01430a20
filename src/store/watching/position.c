#include "store/watching/position.h"

#include "store/documents/keyspace.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/store.h"

#define VERSION_FIRST 1u /* what version 0.1.0 reads */
#define VERSION_SHORT 2u
#define RUNS_MAX      64u /* holes of a context that is written down */
#define NAMED_MAX     1024u

enum { IS_ANEW = 1, HAS_TARGET = 2, HAS_SEEN = 4, HAS_DEADLINES = 8 };

void cake__position_init(cake__read_position_t *position, const cake_alloc_t *alloc)
{
    *position = (cake__read_position_t){0};
    cake__context_init(&position->seen, alloc);
    cake__summary_init(&position->target, alloc);
}

void cake__position_free(cake__read_position_t *position)
{
    cake__context_free(&position->seen);
    cake__summary_free(&position->target);
}

uint64_t cake__dropped_hash(const cake__summary_t *summary)
{
    const cake__limits_t *dropped = &summary->dropped;
    uint64_t hash = summary->context.retired == NULL ? 1 : summary->context.retired->hash;
    for (uint32_t i = 0; i < dropped->count; i++)
        hash = cake__mix64(hash ^ cake__mix64(dropped->items[i].actor) ^ dropped->items[i].seq);
    return hash == 0 ? 1 : hash;
}

bool cake__has_dropped_since(const cake__summary_t *now, const cake__summary_t *then)
{
    const cake__retired_t *retired = now->context.retired;
    for (uint32_t i = 0; i < now->dropped.count; i++) {
        if (cake__summary_dropped(then, now->dropped.items[i].actor) < now->dropped.items[i].seq)
            return true;
    }
    if (cake__retired_same(retired, then->context.retired))
        return false;
    for (uint32_t i = 0; retired != NULL && i < retired->count; i++) {
        if (cake__summary_dropped(then, retired->entries[i].actor) < retired->entries[i].seq)
            return true;
    }
    return false;
}

bool cake__learns_of_drops(const cake__summary_t *now, const cake__summary_t *next)
{
    const cake__limits_t *old = &now->dropped, *new = &next->dropped;
    bool is_equal =
        now == next || (cake__retired_same(now->context.retired, next->context.retired) && old->count == new->count &&
                        (new->count == 0 || memcmp(old->items, new->items, new->count * sizeof *new->items) == 0));
    return !is_equal && !cake__dropped_is_covered(&next->context, new, &now->context);
}

bool cake__counts_as_dropped(const cake__summary_t *summary, const cake_record_t *record)
{
    return record->is_tombstone && cake__summary_dropped(summary, record->dot.actor) >= record->dot.seq;
}

/* Not to be written down: whoever reads the position begins anew. */
static bool is_anew(const cake__read_position_t *position)
{
    return position->is_anew ||
           cake__context_runs(&position->seen) + cake__context_runs(&position->target.context) > RUNS_MAX;
}

/* ---- as version 0.1.0 reads it --------------------------------------------------------------------------------------
 *   version u8 = 1, keyspace string, seen (context), has_target u8, then target (summary), hlc u64, actor u64, seq u64
 *
 * The target has the tag in the place of its horizon. Without a round the target is empty. Version 0.1.0 takes that for
 * a round without changes, and writes positions without a round and with another tag. */

/* Only one of the changes that were told. So all others are told again, after a reset if any was deleted. */
static void put_first_dot(const cake__read_position_t *position, cake__buf_t *out)
{
    cake__context_cursor_t cursor = {0};
    cake__context_t context;
    cake_dot_t dot = position->told.dot;
    cake__run_t run;
    cake__context_init(&context, out->alloc);
    if (cake__context_next(&position->seen, &cursor, &dot.actor, &run))
        dot.seq = run.first;
    int err = dot.seq == 0 ? 0 : cake__context_add(&context, dot);
    out->err = out->err != 0 ? out->err : err;
    cake__context_encode(&context, out);
    cake__context_free(&context);
}

static void put_first(const cake__held_t *keyspace, const cake__read_position_t *position, cake__buf_t *out)
{
    const cake__read_position_t nothing = {.tag = 1};
    const cake__read_position_t *round = is_anew(position) || !position->has_target ? &nothing : position;
    cake__summary_t target = round->target; /* borrowed */
    target.horizon = is_anew(position) ? 1 : position->tag;
    cake__put_u8(out, VERSION_FIRST);
    cake__put_string(out, cake__slice_str(keyspace->name));
    if (is_anew(position))
        put_first_dot(position, out);
    else
        cake__context_encode(&position->seen, out);
    cake__put_u8(out, 1);
    cake__summary_encode(&target, out);
    cake__put_u64(out, round->told.hlc);
    cake__put_u64(out, round->told.dot.actor);
    cake__put_u64(out, round->told.dot.seq);
}

static int take_first(const cake__held_t *keyspace, cake__reader_t *reader, cake__read_position_t *out)
{
    cake_slice_t name = cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX);
    if (reader->err != 0)
        return CAKE_EPARSE;
    if (!cake__slice_equal(name, cake__slice_str(keyspace->name)))
        return CAKE_EINVAL;
    int err = cake__context_decode(&out->seen, reader);
    uint8_t has_target = err != 0 ? 0 : cake__get_u8(reader);
    if (err == 0 && has_target == 1) {
        err = cake__summary_decode(&out->target, reader);
        out->told.hlc = cake__get_u64(reader);
        out->told.dot.actor = cake__get_u64(reader);
        out->told.dot.seq = cake__get_u64(reader);
        out->has_target = err == 0 && !cake__context_is_empty(&out->target.context);
        out->tag = out->target.horizon;
    }
    return err != 0 ? err : cake__reader_done(reader) && has_target <= 1 ? 0 : CAKE_EPARSE;
}

/* ---- short ----------------------------------------------------------------------------------------------------------
 *   version u8 = 2, keyspace u32 (of its name's hash), flags u8, tag u64
 *   of a round   hash of the target u64, that of g u64, what was told last: hlc u64, actor u64, seq varint
 *   seen         hash u64, if any
 *   actors       varint count; per actor: the upper half of it u32, its dots in the target, and in seen
 *   dots         varint: twice the base, and 1 if there are ranges; then varint count; per range varints gap, length */

typedef struct {
    uint64_t *items;
    size_t count, capacity;
    int err;
} actors_t;

static void name_actor(const cake_alloc_t *alloc, actors_t *actors, uint64_t actor)
{
    for (size_t i = 0; i < actors->count; i++) {
        if (actors->items[i] == actor)
            return;
    }
    uint64_t *items =
        actor == 0 ? NULL : cake__grow(alloc, actors->items, actors->count, &actors->capacity, sizeof *items);
    if (items == NULL) {
        actors->err = actor == 0 ? actors->err : CAKE_ENOMEM;
        return;
    }
    actors->items = items;
    actors->items[actors->count++] = actor;
}

static void name_torn(const cake_alloc_t *alloc, actors_t *actors, const cake__context_t *context)
{
    for (uint32_t i = 0; i < context->count; i++) {
        if (context->actors[i].range_count > 0)
            name_actor(alloc, actors, context->actors[i].actor);
    }
}

/* Those that seen lacks, or has less of. There may be many if the reader was away for long. */
static void name_new(const cake_alloc_t *alloc, actors_t *actors, const cake__read_position_t *position)
{
    cake__context_cursor_t cursor = {0};
    uint64_t actor;
    cake__run_t run;
    while (actors->count <= NAMED_MAX && cake__context_next(&position->target.context, &cursor, &actor, &run)) {
        if (cake__context_base(&position->seen, actor) != cake__context_base(&position->target.context, actor))
            name_actor(alloc, actors, actor);
    }
}

/* The actors that may still write, and those that did until lately: perhaps not all that they wrote is here. */
static void name_living(const cake__held_t *keyspace, uint64_t last, actors_t *actors)
{
    const cake_store_t *store = keyspace->store;
    name_actor(store->alloc, actors, store->actor);
    name_actor(store->alloc, actors, keyspace->actor);
    name_actor(store->alloc, actors, last);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    name_actor(store->alloc, actors, CAKE_CONTAINER_OF(link, cake__peer_t, link)->actor);
    for (size_t i = 0; i < CAKE__ENDED_MAX; i++)
        name_actor(store->alloc, actors, store->peers->ended[i]);
}

/* Any actor of a shard may still write, because a node gets a new actor whenever it copies the shard again. So the
 * position of a shard names all actors that are not retired. */
static void name_listed(const cake_alloc_t *alloc, actors_t *actors, const cake__context_t *context)
{
    for (uint32_t i = 0; i < context->count && actors->count <= NAMED_MAX; i++)
        name_actor(alloc, actors, context->actors[i].actor);
}

static void put_dots(const cake__context_t *context, uint64_t actor, cake__buf_t *out)
{
    cake__actor_dots_t spare;
    const cake__actor_dots_t *dots = cake__context_view(context, actor, &spare);
    uint64_t end = dots == NULL ? 0 : dots->base;
    uint32_t ranges = dots == NULL ? 0 : dots->range_count;
    cake__put_varint(out, 2 * end + (ranges > 0));
    if (ranges > 0)
        cake__put_varint(out, ranges);
    for (uint32_t i = 0; i < ranges; i++) {
        cake__put_varint(out, dots->ranges[i].first - end - 2);
        cake__put_varint(out, dots->ranges[i].last - dots->ranges[i].first);
        end = dots->ranges[i].last;
    }
}

static void put_short(const cake__held_t *keyspace, const cake__read_position_t *position, uint64_t last,
                      cake__buf_t *out)
{
    const cake_alloc_t *alloc = keyspace->store->alloc;
    bool has_seen = !cake__context_is_empty(&position->seen), has_target = position->has_target;
    actors_t actors = {0};
    if (!is_anew(position)) {
        if (keyspace->shard != NULL) {
            name_listed(alloc, &actors, &position->seen);
            name_listed(alloc, &actors, &position->target.context);
        } else {
            name_living(keyspace, last, &actors);
            name_torn(alloc, &actors, &position->seen);
            name_torn(alloc, &actors, &position->target.context);
        }
        if (has_seen && has_target)
            name_new(alloc, &actors, position);
    }
    bool has_none = is_anew(position) || actors.count > NAMED_MAX;
    out->err = out->err != 0 ? out->err : actors.err;
    cake__put_u8(out, VERSION_SHORT);
    cake__put_u32(out, (uint32_t)keyspace->name_hash);
    cake__put_u8(out, has_none ? IS_ANEW
                               : (uint8_t)((has_target ? HAS_TARGET : 0) | (has_seen ? HAS_SEEN : 0) |
                                           (keyspace->has_deadlines ? HAS_DEADLINES : 0)));
    cake__put_u64(out, position->tag);
    if (has_target && !has_none) {
        cake__put_u64(out, cake__context_hash(&position->target.context));
        cake__put_u64(out,
                      position->dropped_hash != 0 ? position->dropped_hash : cake__dropped_hash(&position->target));
        cake__put_u64(out, position->told.hlc);
        cake__put_u64(out, position->told.dot.actor);
        cake__put_varint(out, position->told.dot.seq);
    }
    if (has_seen && !has_none)
        cake__put_u64(out, cake__context_hash(&position->seen));
    cake__put_varint(out, has_none ? 0 : actors.count);
    for (size_t i = 0; i < actors.count && !has_none; i++) {
        cake__put_u32(out, (uint32_t)(actors.items[i] >> 32));
        if (has_target)
            put_dots(&position->target.context, actors.items[i], out);
        if (has_seen)
            put_dots(&position->seen, actors.items[i], out);
    }
    cake__free(alloc, actors.items);
}

/* An actor that the position names. */
typedef struct {
    uint32_t name;
    bool has_dots, is_here;
    cake__reader_t dots;
} named_t;

typedef struct {
    const cake__held_t *keyspace;
    uint64_t target_hash, seen_hash; /* 0: there is none */
    named_t *named;
    size_t named_count;
    uint64_t left_out; /* so many of the actors that this node heard of last are not in the position */
} reading_t;

/* Adds the dots to *out, which may be NULL. */
static int take_dots(cake__reader_t *reader, uint64_t actor, cake__context_t *out, bool *has_dots)
{
    uint64_t base = cake__get_varint(reader), count = (base & 1) != 0 ? cake__get_varint(reader) : 0, end = base / 2;
    if (reader->err != 0 || end > CAKE_SEQ_MAX || count > RUNS_MAX)
        return CAKE_EPARSE;
    *has_dots |= end > 0 || count > 0;
    int err = end == 0 || out == NULL ? 0 : cake__context_add_run(out, actor, 1, end);
    for (uint64_t i = 0; err == 0 && i < count; i++) {
        uint64_t gap = cake__get_varint(reader), length = cake__get_varint(reader);
        if (reader->err != 0 || gap > CAKE_SEQ_MAX || length > CAKE_SEQ_MAX || end + gap + 2 + length > CAKE_SEQ_MAX)
            return CAKE_EPARSE;
        err = out == NULL ? 0 : cake__context_add_run(out, actor, end + gap + 2, end + gap + 2 + length);
        end += gap + 2 + length;
    }
    return err;
}

static int take_named(reading_t *reading, cake__reader_t *reader)
{
    uint64_t count = cake__get_varint(reader), unused = 1;
    if (reader->err != 0 || count > cake__reader_left(reader) / 4)
        return CAKE_EPARSE;
    reading->named = cake__calloc(reading->keyspace->store->alloc, count + 1, sizeof *reading->named);
    if (reading->named == NULL)
        return CAKE_ENOMEM;
    int err = 0;
    for (uint64_t i = 0; err == 0 && i < count; i++) {
        named_t *named = &reading->named[reading->named_count++];
        named->name = cake__get_u32(reader);
        named->dots = *reader;
        if (reading->target_hash != 0)
            err = take_dots(reader, unused, NULL, &named->has_dots);
        if (err == 0 && reading->seen_hash != 0)
            err = take_dots(reader, unused, NULL, &named->has_dots);
    }
    return err != 0 ? err : cake__reader_done(reader) ? 0 : CAKE_EPARSE;
}

static named_t *find_named(const reading_t *reading, uint64_t actor)
{
    for (size_t i = 0; i < reading->named_count; i++) {
        if (reading->named[i].name == actor >> 32)
            return &reading->named[i];
    }
    return NULL;
}

static uint64_t born(const cake_store_t *store, uint64_t ago)
{
    return store->peers->born[(store->peers->born_count - 1 - ago) % CAKE__BORN_MAX];
}

/* It writes now, or was among the last that this node heard of, and the position does not name it: so it is newer. */
static bool is_newer(const reading_t *reading, uint64_t actor)
{
    const cake_store_t *store = reading->keyspace->store;
    bool is = actor == store->actor || actor == reading->keyspace->actor;
    if (reading->keyspace->shard != NULL)
        is |= cake__retired_seq(cake__keyspace_context(reading->keyspace)->retired, actor) == 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        is |= peer->actor == actor && cake__peer_is_there(peer);
    }
    for (uint64_t i = 0; i < reading->left_out && !is; i++)
        is = born(store, i) == actor;
    return is;
}

/* Makes the contexts out of that of this node. */
static int make_contexts(reading_t *reading, cake__read_position_t *out)
{
    const cake__context_t *now = cake__keyspace_context(reading->keyspace);
    cake__context_cursor_t cursor = {0};
    uint64_t actor, before = 0;
    cake__run_t run;
    int err = 0;
    cake__context_free(&out->seen);
    cake__context_free(&out->target.context);
    for (; err == 0 && cake__context_next(now, &cursor, &actor, &run); before = actor) {
        named_t *named = actor == before ? NULL : find_named(reading, actor);
        if (actor == before)
            continue;
        if (named != NULL) {
            cake__reader_t reader = named->dots;
            bool unused = false;
            named->is_here = true;
            if (reading->target_hash != 0)
                err = take_dots(&reader, actor, &out->target.context, &unused);
            if (err == 0 && reading->seen_hash != 0)
                err = take_dots(&reader, actor, &out->seen, &unused);
        } else if (run.first == 1 && !is_newer(reading, actor)) {
            err = reading->target_hash == 0 ? 0 : cake__context_add_run(&out->target.context, actor, 1, run.last);
            if (err == 0 && reading->seen_hash != 0)
                err = cake__context_add_run(&out->seen, actor, 1, run.last);
        }
    }
    return err;
}

static bool are_right(const reading_t *reading, const cake__read_position_t *position)
{
    return (reading->target_hash == 0 || cake__context_hash(&position->target.context) == reading->target_hash) &&
           (reading->seen_hash == 0 || cake__context_hash(&position->seen) == reading->seen_hash);
}

/* Which of the actors that this node heard of last have come since: all up to the one without which the hash is right.
 * 0: it never is. */
static uint64_t count_newer(const reading_t *reading, const cake__read_position_t *position)
{
    const cake_store_t *store = reading->keyspace->store;
    const cake__context_t *context = reading->target_hash != 0 ? &position->target.context : &position->seen;
    uint64_t wanted = reading->target_hash != 0 ? reading->target_hash : reading->seen_hash;
    uint64_t hash = cake__context_hash(context), known = cake__min_u64(store->peers->born_count, CAKE__BORN_MAX);
    for (uint64_t i = 0; i < known; i++) {
        uint64_t actor = born(store, i), base = cake__context_base(context, actor);
        if (base == 0 || find_named(reading, actor) != NULL)
            continue;
        hash -= cake__actor_hash(actor, base);
        if (hash == wanted)
            return i + 1;
    }
    return 0;
}

static int find_contexts(reading_t *reading, cake__read_position_t *out)
{
    int err = make_contexts(reading, out);
    for (size_t i = 0; err == 0 && i < reading->named_count; i++) {
        if (reading->named[i].has_dots && !reading->named[i].is_here)
            return CAKE_EBUSY;
    }
    if (err != 0 || are_right(reading, out))
        return err;
    reading->left_out = count_newer(reading, out);
    if (reading->left_out == 0)
        return CAKE_EBUSY;
    err = make_contexts(reading, out);
    return err != 0 ? err : are_right(reading, out) ? 0 : CAKE_EBUSY;
}

static int take_short(const cake__held_t *keyspace, cake__reader_t *reader, cake__read_position_t *out)
{
    reading_t reading = {.keyspace = keyspace};
    uint32_t name = cake__get_u32(reader);
    uint8_t flags = cake__get_u8(reader);
    out->tag = cake__get_u64(reader);
    if (reader->err != 0 || flags > (HAS_TARGET | HAS_SEEN | HAS_DEADLINES) ||
        ((flags & IS_ANEW) != 0 && flags != IS_ANEW))
        return CAKE_EPARSE;
    if (name != (uint32_t)keyspace->name_hash)
        return CAKE_EINVAL;
    out->is_anew = flags == IS_ANEW;
    out->has_target = (flags & HAS_TARGET) != 0;
    out->has_deadlines = (flags & HAS_DEADLINES) != 0;
    if (out->has_target) {
        reading.target_hash = cake__get_u64(reader);
        out->dropped_hash = cake__get_u64(reader);
        out->told.hlc = cake__get_u64(reader);
        out->told.dot.actor = cake__get_u64(reader);
        out->told.dot.seq = cake__get_varint(reader);
    }
    if ((flags & HAS_SEEN) != 0)
        reading.seen_hash = cake__get_u64(reader);
    int err = take_named(&reading, reader);
    if (err == 0 && !out->is_anew)
        err = find_contexts(&reading, out);
    cake__free(keyspace->store->alloc, reading.named);
    return err;
}

/* ---- either -------------------------------------------------------------------------------------------------------*/

void cake__position_put(const cake__held_t *keyspace, const cake__read_position_t *position, uint64_t last,
                        cake__buf_t *out)
{
    if (keyspace->shard != NULL || cake__replicas_understand(keyspace->store, CAKE__FEATURE_SHORT_POSITIONS))
        put_short(keyspace, position, last, out);
    else
        put_first(keyspace, position, out);
}

static int check_sharded(const cake__held_t *keyspace, cake__reader_t *reader)
{
    const uint32_t name = cake__get_u32(reader);
    return reader->err != 0 ? CAKE_EPARSE : name != (uint32_t)keyspace->name_hash ? CAKE_EINVAL : CAKE_EBUSY;
}

int cake__position_take(const cake__held_t *keyspace, cake_slice_t bytes, cake__read_position_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    uint8_t version = cake__get_u8(&reader);
    if (reader.err != 0)
        return CAKE_EPARSE;
    int err = version == VERSION_FIRST            ? take_first(keyspace, &reader, out)
              : version == VERSION_SHORT          ? take_short(keyspace, &reader, out)
              : version == CAKE__POSITION_SHARDED ? check_sharded(keyspace, &reader)
                                                  : CAKE_EVERSION;
    if (err != 0)
        cake__position_free(out);
    return err;
}

bool cake__position_is_anew(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const uint8_t version = cake__get_u8(&reader);
    (void)cake__get_u32(&reader);
    return version == VERSION_SHORT && cake__get_u8(&reader) == IS_ANEW;
}

void cake_position_free(cake_position_t *position)
{
    cake__free(&cake__libc_alloc, position->data);
    *position = (cake_position_t){0};
}
