#include "types/sorted.h"

#include "base/heap.h"
#include "env/env.h"
#include "storage/storage.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/reading/read.h"
#include "types/element.h"
#include "types/life.h"
#include "types/order.h"
#include "types/shown.h"

#define SETS_MAX    1024u
#define MEMBERS_MAX 10000000u /* of all sets, as long as there are several */
#define LIMIT       1000u
#define LIMIT_MAX   100000u
#define STEP        1000u  /* members that are read, or freed, before the loop does other things */
#define ENDED_MAX   10000u /* members that one question takes out; with more the set is read again */
#define NOT_PLAIN   1      /* in place of an error: the set is not kept, and who asks has to read it */

/* A member that may end. The watch tells that too late, if at all: reads hide it before (store/documents/expiry.h). */
typedef struct ending {
    cake__scored_t member; /* first */
    cake__heap_node_t node;
    uint64_t ends_ms;
} ending_t;

/* Members that were forgotten, and are freed a step at a time. */
typedef struct garbage {
    struct garbage *next;
    cake__map_t members;
    size_t cursor;
} garbage_t;

/* Invariant: is_loaded or is_loading while it has members. Those in `members` that are not gone are in
 * `order`, and in `endings` if they may end. */
typedef struct sorted {
    cake_types_t *types;
    cake__list_t used_link; /* in types->sorted_used */
    cake__list_t waiting;   /* asks */
    bool is_loaded, is_loading;
    bool has_missed;     /* what is being read is out of date */
    bool is_plain;       /* as far as the watch has told since reading began */
    uint64_t untold;     /* as the store had it when reading began */
    cake_hlc_t dropped;  /* the same of the keyspace's last drop */
    uint64_t over_ms;    /* it lacks what has ended up to this time */
    cake__map_t members; /* name -> cake__scored_t */
    cake__order_t order;
    cake__heap_t endings;
    garbage_t *garbage;
    cake_timer_t sweep; /* while there is garbage */
    cake__life_t life;  /* as it was read, but for when it ends */
    bool is_lease_told; /* since reading began */
    cake_slice_t key;   /* behind the struct */
} sorted_t;

/* ---- members ------------------------------------------------------------------------------------------------------*/

/* The record is a member by itself. */
static bool is_plain(cake_slice_t rest)
{
    return rest.len > 0 && !cake__element_takes_digest(0, rest);
}

/* ends_ms 0: never */
static cake__scored_t *new_member(const cake_alloc_t *alloc, cake_slice_t name, cake_hlc_t hlc, cake_slice_t score,
                                  uint64_t ends_ms)
{
    size_t size = ends_ms != 0 ? sizeof(ending_t) : sizeof(cake__scored_t);
    uint8_t *block = cake__calloc(alloc, 1, size + name.len);
    cake__scored_t *member = (void *)block;
    if (member == NULL)
        return NULL;
    memcpy(block + size, name.data, name.len);
    member->name = cake__slice(block + size, name.len);
    member->hlc = hlc;
    member->is_gone = score.len != sizeof member->score;
    member->score = member->is_gone ? 0 : cake__load_be(score.data, score.len);
    member->may_end = ends_ms != 0;
    if (member->may_end)
        ((ending_t *)member)->ends_ms = ends_ms;
    return member;
}

static const ending_t *ending_of(const cake__heap_node_t *node)
{
    return (const void *)((const char *)node - offsetof(ending_t, node));
}

static bool ends_before(const cake__heap_node_t *a, const cake__heap_node_t *b)
{
    return ending_of(a)->ends_ms < ending_of(b)->ends_ms;
}

/* False: there are more than `most`. */
static bool free_some(const cake_alloc_t *alloc, garbage_t *garbage, size_t most)
{
    for (; most > 0; most--) {
        cake__scored_t *member = cake__map_next(&garbage->members, &garbage->cursor);
        if (member == NULL) {
            cake__map_free(&garbage->members);
            return true;
        }
        cake__free(alloc, member);
    }
    return false;
}

static void sweep(void *arg)
{
    sorted_t *set = arg;
    garbage_t *garbage = set->garbage;
    if (free_some(set->types->alloc, garbage, STEP)) {
        set->garbage = garbage->next;
        cake__free(set->types->alloc, garbage);
    }
    if (set->garbage != NULL)
        cake__timer_arm_ms(set->types->store->env, &set->sweep, 0);
}

static void forget_members(sorted_t *set)
{
    const cake_alloc_t *alloc = set->types->alloc;
    garbage_t all = {set->garbage, set->members, 0};
    garbage_t *garbage = set->members.count > STEP ? cake__malloc(alloc, sizeof *garbage) : NULL;
    if (garbage != NULL) {
        *garbage = all;
        set->garbage = garbage;
        cake__timer_arm_ms(set->types->store->env, &set->sweep, 0);
    } else {
        (void)free_some(alloc, &all, SIZE_MAX);
    }
    set->types->sorted_members -= set->order.count;
    cake__map_init(&set->members, alloc);
    cake__order_free(&set->order);
    cake__heap_init(&set->endings, ends_before);
    set->is_loaded = false;
    set->has_missed = set->is_loading;
}

static void take_out(sorted_t *set, cake__scored_t *member)
{
    if (member->is_gone)
        return;
    if (member->may_end)
        cake__heap_remove(&set->endings, &((ending_t *)member)->node);
    cake__order_remove(&set->order, member);
    member->is_gone = true;
    set->types->sorted_members--;
}

static void remove_member(sorted_t *set, cake__scored_t *member)
{
    take_out(set, member);
    cake__map_remove(&set->members, member->name);
    cake__free(set->types->alloc, member);
}

/* Takes the member. Of two documents of one the later one counts. One that is deleted while others are read stays as
 * gone: they may bring it. */
static int apply(sorted_t *set, cake__scored_t *member)
{
    cake__scored_t *last = cake__map_get(&set->members, member->name);
    bool is_late = last != NULL && member->hlc < last->hlc;
    member->is_gone |= member->hlc < set->life.below;
    if (last != NULL && !is_late)
        remove_member(set, last);
    bool is_needed = !is_late && (!member->is_gone || set->is_loading);
    if (!is_needed || cake__map_put(&set->members, member->name, member) != 0) {
        cake__free(set->types->alloc, member);
        return is_needed ? CAKE_ENOMEM : 0;
    }
    if (member->is_gone)
        return 0;
    member->is_gone = cake__order_add(&set->order, member) != 0;
    if (member->is_gone)
        return CAKE_ENOMEM;
    if (member->may_end)
        cake__heap_insert(&set->endings, &((ending_t *)member)->node);
    set->types->sorted_members++;
    return 0;
}

/* False: there are more than `most`. */
static bool remove_ended(sorted_t *set, size_t most)
{
    const cake_store_t *store = set->types->store;
    const cake__heap_node_t *node;
    while ((node = cake__heap_least(&set->endings)) != NULL && cake__is_over(store, ending_of(node)->ends_ms)) {
        if (most-- == 0)
            return false;
        remove_member(set, (cake__scored_t *)(uintptr_t)ending_of(node));
    }
    set->over_ms = __atomic_load_n(&store->expiry->last_ms, __ATOMIC_RELAXED);
    return true;
}

static void drop_gone(sorted_t *set)
{
    cake__scored_t *member;
    for (size_t cursor = 0; set->members.count > set->order.count;) {
        member = cake__map_next(&set->members, &cursor);
        if (member == NULL) {
            cursor = 0;
        } else if (member->is_gone) {
            remove_member(set, member); /* others may move back to where the cursor was */
        }
    }
}

/* ---- sets ---------------------------------------------------------------------------------------------------------*/

static void free_set(sorted_t *set)
{
    forget_members(set);
    set->types->store->env->ops->timer_cancel(set->types->store->env, &set->sweep);
    for (garbage_t *garbage = set->garbage, *next; garbage != NULL; garbage = next) {
        next = garbage->next;
        (void)free_some(set->types->alloc, garbage, SIZE_MAX);
        cake__free(set->types->alloc, garbage);
    }
    cake__list_remove(&set->used_link);
    cake__map_remove(&set->types->sorted, set->key);
    cake__free(set->types->alloc, set);
}

static sorted_t *new_set(cake_types_t *types, cake_slice_t key)
{
    sorted_t *set = cake__calloc(types->alloc, 1, sizeof *set + key.len);
    if (set == NULL)
        return NULL;
    memcpy(set + 1, key.data, key.len);
    set->key = cake__slice(set + 1, key.len);
    set->types = types;
    set->order.alloc = types->alloc;
    set->sweep = CAKE_TIMER_INIT(sweep, set);
    cake__map_init(&set->members, types->alloc);
    cake__heap_init(&set->endings, ends_before);
    cake__list_init(&set->used_link);
    cake__list_init(&set->waiting);
    if (cake__map_put(&types->sorted, set->key, set) == 0)
        return set;
    cake__free(types->alloc, set);
    return NULL;
}

/* Those that were not asked for the longest time. Large ones lose their members first, and go another time. */
static void drop_unused(cake_types_t *types)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &types->sorted_used)
    {
        sorted_t *set = CAKE_CONTAINER_OF(link, sorted_t, used_link);
        bool are_many = types->sorted.count > SETS_MAX || types->sorted_members > MEMBERS_MAX;
        if (!are_many || link->next == &types->sorted_used)
            return;
        if (set->is_loading)
            continue;
        if (set->members.count > STEP || set->garbage != NULL)
            forget_members(set);
        else
            free_set(set);
    }
}

void cake__sorted_free(cake_types_t *types)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &types->sorted_used)
    free_set(CAKE_CONTAINER_OF(link, sorted_t, used_link));
    cake__map_free(&types->sorted);
}

/* The watch tells the stamp of what a repair has written anew. Reads go by that of its original. */
static bool may_be_older(const sorted_t *set, const cake_change_t *change)
{
    cake__held_t *keyspace;
    return (set->is_loading || set->life.below != 0) && !change->is_delete &&
           cake__keyspace_find(set->types->store, cake__slice_str(change->keyspace), false, &keyspace) == 0 &&
           cake__is_written_anew(keyspace, change->key);
}

/* False: the set has to be read again. Not for each new end: some sets get one all the time. */
static bool take_change(sorted_t *set, uint8_t kind, cake_slice_t name, const cake_change_t *change)
{
    if (kind == CAKE__WIPE_KIND)
        return false;
    if (kind == CAKE__LEASE_KIND) {
        set->life.ends_ms = cake__lease_at(change->key, change->value);
        set->is_lease_told = true;
        return !set->life.is_over;
    }
    set->is_plain &= is_plain(name);
    if (!set->is_plain || may_be_older(set, change))
        return false;
    cake__scored_t *member = new_member(set->types->alloc, name, change->timestamp, change->value, change->expires_ms);
    return member != NULL && apply(set, member) == 0;
}

void cake__sorted_changed(cake_types_t *types, const cake_change_t *change)
{
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    cake_slice_t name;
    bool is_life = (cake__record_parse(CAKE__WIPE_KIND, change->key, key, &len, &name) ||
                    cake__record_parse(CAKE__LEASE_KIND, change->key, key, &len, &name)) &&
                   key[0] == CAKE__RECORD_SCORED;
    if (!is_life && !cake__record_parse(CAKE__RECORD_SCORED, change->key, key, &len, &name))
        return;
    sorted_t *set = cake__map_get(&types->sorted, cake__slice(key + is_life, len - is_life));
    if (set == NULL || (!set->is_loaded && !set->is_loading))
        return;
    if (!take_change(set, ((const uint8_t *)change->key.data)[1], name, change))
        forget_members(set);
}

/* Whether reads show something else by now, of which the watch tells later, or never. */
static bool is_outdated(const sorted_t *set)
{
    const cake_store_t *store = set->types->store;
    bool is_clock_back = set->over_ms != 0 && !cake__is_over(store, set->over_ms);
    return set->untold != store->documents->untold || is_clock_back || cake__is_over(store, set->life.ends_ms) ||
           set->dropped != cake__cleared_below(store, cake__slice_str(set->types->keyspace));
}

/* ---- reading the members ------------------------------------------------------------------------------------------
 * In steps, since sets may be large: what changes meanwhile is told by the watch, and goes before what was read. */

typedef struct load {
    cake_work_t work;
    cake_timer_t next; /* step */
    sorted_t *set;
    cake__life_t life;
    size_t prefix_len;
    cake__scored_t *members[STEP];
    size_t count, seen; /* of this step. seen: documents */
    uint8_t last[CAKE_KEY_MAX];
    size_t last_len;
    bool is_first; /* step */
    int err;
} load_t;

static void load(sorted_t *set);
static void answer_waiting(sorted_t *set, int err);

static int on_member(void *arg, const cake_doc_t *doc)
{
    load_t *load = arg;
    cake_slice_t key = cake_doc_key(doc), value = cake_doc_value(doc);
    load->seen++;
    load->last_len = key.len;
    memcpy(load->last, key.data, key.len);
    cake_slice_t name = cake__slice((const uint8_t *)key.data + load->prefix_len, key.len - load->prefix_len);
    if (!is_plain(name))
        return NOT_PLAIN;
    if (cake__doc_written(doc) < load->life.below || value.len != sizeof(uint64_t))
        return 0;
    cake__scored_t *member =
        new_member(load->set->types->alloc, name, cake__doc_written(doc), value, cake_doc_expires(doc));
    if (member == NULL)
        return CAKE_ENOMEM;
    load->members[load->count++] = member;
    return 0;
}

/* On the thread that reads. */
static void run_load(void *arg)
{
    load_t *load = arg;
    const cake_types_t *types = load->set->types;
    cake__record_key_t prefix;
    uint8_t after[CAKE_KEY_MAX]; /* on_member overwrites the original */
    (void)cake__record_prefix(CAKE__RECORD_SCORED, load->set->key, 1, &prefix);
    memcpy(after, load->last, load->last_len);
    const cake_scan_t range = {
        .prefix = cake__slice(prefix.data, prefix.len), .after = cake__slice(after, load->last_len), .limit = STEP};
    load->prefix_len = prefix.len;
    load->count = load->seen = 0;
    load->is_first = load->last_len == 0;
    if (load->is_first)
        load->err = cake__life_read(types, &prefix, true, &load->life);
    if (load->err == 0)
        load->err = cake__store_scan(types->store, types->keyspace, &range, on_member, load);
}

/* If the clock was put back, reads show for a while what has ended before (expiry.h). Nobody tells that again. */
static bool has_ended(const load_t *load, cake_slice_t name)
{
    const cake_types_t *types = load->set->types;
    uint8_t key[CAKE_KEY_MAX];
    cake__held_t *keyspace;
    cake_record_t record;
    cake_id_t id;
    memcpy(key, load->last, load->prefix_len);
    memcpy(key + load->prefix_len, name.data, name.len);
    return cake__keyspace_find(types->store, cake__slice_str(types->keyspace), false, &keyspace) != 0 ||
           cake__key_id(cake__slice(key, load->prefix_len + name.len), &id) != 0 ||
           !cake_orswot_get(keyspace->set, &id, &record) || record.is_tombstone;
}

/* What the watch has told before the first step was read goes before it. */
static void take_life(sorted_t *set, const cake__life_t *life)
{
    cake__scored_t *member;
    uint64_t told_ms = set->life.ends_ms;
    set->life = *life;
    if (set->is_lease_told)
        set->life.ends_ms = told_ms;
    set->has_missed |= set->is_lease_told && life->is_over;
    for (size_t cursor = 0; (member = cake__map_next(&set->members, &cursor)) != NULL;) {
        if (member->hlc < life->below)
            take_out(set, member);
    }
}

static int take_members(load_t *load)
{
    sorted_t *set = load->set;
    int err = load->err;
    if (load->is_first)
        take_life(set, &load->life);
    for (size_t i = 0; i < load->count; i++) {
        cake__scored_t *member = load->members[i];
        bool is_told = cake__map_get(&set->members, member->name) != NULL; /* since then: it may have ended */
        bool is_there = !is_told && (!member->may_end || !has_ended(load, member->name));
        if (err == 0 && !set->has_missed && is_there)
            err = apply(set, member);
        else
            cake__free(set->types->alloc, member);
    }
    return err;
}

static void end_load(load_t *done, int err);

static void read_step(void *arg)
{
    load_t *load = arg;
    cake_types_t *types = load->set->types;
    if (types->ended != NULL)
        end_load(load, CAKE_ECLOSED);
    else
        cake__store_read(types->store, cake__slice_str(types->keyspace), &load->work);
}

static void end_step(void *arg)
{
    load_t *load = arg;
    int err = take_members(load);
    if (err == 0 && load->seen == STEP && !load->set->has_missed)
        cake__timer_arm_ms(load->set->types->store->env, &load->next, 0);
    else
        end_load(load, err);
}

static void end_load(load_t *done, int err)
{
    sorted_t *set = done->set;
    bool has_missed = set->has_missed || is_outdated(set);
    cake__free(set->types->alloc, done);
    err = err == 0 && !set->is_plain ? NOT_PLAIN : err;
    set->is_loading = set->has_missed = false;
    set->is_loaded = err == 0 && !has_missed;
    if (set->is_loaded) {
        drop_gone(set);
        (void)remove_ended(set, SIZE_MAX);
    } else {
        forget_members(set);
    }
    if (err == 0 && has_missed)
        load(set);
    else
        answer_waiting(set, err);
}

static void load(sorted_t *set)
{
    load_t *load = cake__calloc(set->types->alloc, 1, sizeof *load);
    if (load == NULL) {
        answer_waiting(set, CAKE_ENOMEM);
        return;
    }
    load->set = set;
    load->work = (cake_work_t){.run = run_load, .done = end_step, .arg = load};
    load->next = CAKE_TIMER_INIT(read_step, load);
    set->is_loading = set->is_plain = true;
    set->untold = set->types->store->documents->untold;
    set->dropped = cake__cleared_below(set->types->store, cake__slice_str(set->types->keyspace));
    set->over_ms = 0;
    set->life = (cake__life_t){0};
    set->is_lease_told = false;
    read_step(load);
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

/* Of a thread that waits for it. */
typedef struct ask {
    cake_post_t post;
    cake__list_t link;
    cake_types_t *types;
    cake_gate_t gate;
    cake_slice_t key;
    const cake_score_range_t *range; /* NULL: the place of `member` is asked for, or the size */
    cake_slice_t member;
    bool is_descending;
    uint64_t number; /* the answer: place or size */
    cake_scored_t *scored;
    size_t count;
    cake__buf_t names;
    int err;
} ask_t;

static void copy_range(ask_t *ask, const sorted_t *set)
{
    const cake_score_range_t *range = ask->range;
    const cake_alloc_t *alloc = ask->types->alloc;
    uint64_t least = 0, most = 0;
    size_t from = 0, to = set->order.count;
    if (range->has_least && cake__score_sortable(range->least, &least))
        from = cake__order_place(&set->order, least, cake__slice("", 0));
    if (range->has_most && cake__score_sortable(range->most, &most))
        to = cake__order_place(&set->order, most + 1, cake__slice("", 0));
    uint64_t limit = range->limit == 0 ? LIMIT : cake__min_u64(range->limit, LIMIT_MAX);
    size_t there = to > from && to - from > range->skip ? to - from - (size_t)range->skip : 0;
    size_t count = (size_t)cake__min_u64(limit, there);
    size_t place = (range->is_descending ? set->order.count - to : from) + (size_t)range->skip;
    ask->scored = cake__malloc(alloc, count * sizeof *ask->scored);
    ask->err = ask->scored == NULL ? CAKE_ENOMEM : 0;
    cake__order_walk_t walk = cake__order_from(&set->order, place, range->is_descending);
    for (; ask->err == 0 && ask->count < count; ask->count++) {
        const cake__scored_t *member = cake__order_next(&walk);
        cake__put_bytes(&ask->names, member->name.data, member->name.len);
        ask->scored[ask->count] =
            (cake_scored_t){{NULL, member->name.len}, cake__score_of(member->score), place + ask->count};
        ask->err = ask->names.err;
    }
}

static void work_out(ask_t *ask, const sorted_t *set, int err)
{
    const cake__scored_t *member = err == 0 ? cake__map_get(&set->members, ask->member) : NULL;
    ask->err = err;
    if (err == 0 && ask->range != NULL) {
        copy_range(ask, set);
    } else if (err == 0 && ask->member.len == 0) {
        ask->number = set->order.count;
    } else if (err == 0 && member == NULL) {
        ask->err = CAKE_ENOTFOUND;
    } else if (err == 0) {
        ask->number = cake__order_place(&set->order, member->score, member->name);
        if (ask->is_descending)
            ask->number = set->order.count - 1 - ask->number;
    }
}

static void answer(ask_t *ask, const sorted_t *set, int err)
{
    work_out(ask, set, err);
    ask->types->store->env->ops->gate_open(ask->types->store->env, &ask->gate);
}

static void answer_waiting(sorted_t *set, int err)
{
    cake__list_t *link;
    while ((link = cake__list_pop_front(&set->waiting)) != NULL)
        answer(CAKE_CONTAINER_OF(link, ask_t, link), set, err);
    drop_unused(set->types);
}

static void on_asked(void *arg)
{
    ask_t *ask = arg;
    cake_types_t *types = ask->types;
    sorted_t *set = cake__map_get(&types->sorted, ask->key);
    if (set == NULL)
        set = new_set(types, ask->key);
    if (set == NULL) {
        answer(ask, NULL, CAKE_ENOMEM);
        return;
    }
    cake__list_remove(&set->used_link);
    cake__list_push_back(&types->sorted_used, &set->used_link);
    if (set->is_loaded && (is_outdated(set) || !remove_ended(set, ENDED_MAX)))
        forget_members(set);
    if (set->is_loaded) {
        answer(ask, set, 0);
        return;
    }
    cake__list_push_back(&set->waiting, &ask->link);
    if (!set->is_loading)
        load(set);
}

static int on_shown(void *arg, const cake_doc_t *doc)
{
    sorted_t *set = arg;
    const cake_slice_t name = cake_doc_key(doc), value = cake_doc_value(doc);
    double score;
    if (value.len != sizeof score || cake__map_get(&set->members, name) != NULL)
        return 0;
    cake__scored_t *member = new_member(set->order.alloc, name, 0, value, 0);
    if (member == NULL || cake__map_put(&set->members, member->name, member) != 0) {
        cake__free(set->order.alloc, member);
        return CAKE_ENOMEM;
    }
    memcpy(&score, value.data, sizeof score);
    (void)cake__score_sortable(score, &member->score);
    return cake__order_add(&set->order, member);
}

/* On the thread that asks, for this one question. */
static void read_for(ask_t *ask, const cake_key_t *key)
{
    sorted_t set = {.order.alloc = ask->types->alloc};
    cake__map_init(&set.members, ask->types->alloc);
    work_out(ask, &set, cake__collection_scan(ask->types, CAKE__RECORD_SCORED, *key, NULL, on_shown, &set));
    cake__order_free(&set.order);
    (void)free_some(ask->types->alloc, &(garbage_t){.members = set.members}, SIZE_MAX);
}

static int wait_for(ask_t *ask, cake_types_t *types, const cake_key_t *key)
{
    cake__record_key_t prefix;
    ask->key = cake_key_slice(key);
    if (types == NULL || cake__record_prefix(CAKE__RECORD_SCORED, ask->key, 1, &prefix) != 0)
        return CAKE_EINVAL;
    cake_env_t *env = types->store->env;
    if (env->ops->on_loop(env))
        return CAKE_EDEADLK;
    int err = cake__callers_enter(&types->callers);
    if (err != 0)
        return err;
    ask->types = types;
    cake__list_init(&ask->link);
    cake__buf_init(&ask->names, types->alloc);
    env->ops->gate_init(env, &ask->gate);
    ask->post = (cake_post_t){.fn = on_asked, .arg = ask};
    env->ops->post(env, &ask->post);
    env->ops->gate_wait(env, &ask->gate);
    env->ops->gate_destroy(env, &ask->gate);
    if (ask->err == NOT_PLAIN)
        read_for(ask, key);
    return ask->err;
}

static int end_ask(ask_t *ask, int err)
{
    if (ask->types == NULL)
        return err;
    cake__free(ask->types->alloc, ask->scored);
    cake__buf_free(&ask->names);
    cake__callers_leave(&ask->types->callers);
    return err;
}

static bool is_number_or_none(bool is_given, double score)
{
    uint64_t sortable;
    return !is_given || cake__score_sortable(score, &sortable);
}

int cake_sorted_range(cake_types_t *types, cake_key_t set, const cake_score_range_t *given, cake_scored_fn fn,
                      void *arg)
{
    cake_score_range_t range = {0};
    int err = given == NULL ? 0 : cake__options_copy(&range, sizeof range, given);
    if (err != 0 || fn == NULL || !is_number_or_none(range.has_least, range.least) ||
        !is_number_or_none(range.has_most, range.most))
        return CAKE_EINVAL;
    ask_t ask = {.range = &range};
    err = wait_for(&ask, types, &set);
    const uint8_t *at = ask.names.data;
    for (size_t i = 0; i < ask.count && err == 0; i++) {
        ask.scored[i].member.data = at;
        at += ask.scored[i].member.len;
        err = fn(arg, &ask.scored[i]);
    }
    return end_ask(&ask, err);
}

int cake_sorted_place(cake_types_t *types, cake_key_t set, cake_key_t member, bool is_descending, uint64_t *place)
{
    ask_t ask = {.member = cake_key_slice(&member), .is_descending = is_descending};
    if (place == NULL || ask.member.len == 0)
        return CAKE_EINVAL;
    int err = wait_for(&ask, types, &set);
    *place = ask.number;
    return end_ask(&ask, err);
}

int cake_sorted_size(cake_types_t *types, cake_key_t set, uint64_t *size)
{
    ask_t ask = {.range = NULL};
    if (size == NULL)
        return CAKE_EINVAL;
    int err = wait_for(&ask, types, &set);
    *size = ask.number;
    return end_ask(&ask, err);
}
