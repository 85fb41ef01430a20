/* copies.c gives a command on the host the keys of other shards. See host.h.
 *
 * A copy may be an excerpt, such as the two ends of a list. Effects name the members that they change, so they fit the
 * original too. The effects TRIM, EXTEND, COPY and RENAME refer to ranks or to other keys, and are therefore turned off
 * while a command has copies. */
#include "resp/modes/consistent/leader/runner.h"
#include "resp/session/events.h"

#define BYTES_PER_OPERATION 256u
#define SMALL_MEMBERS       512u
#define UNKNOWN_SIZE        UINT64_MAX

typedef struct {
    cake__list_t link;
    cake__buf_t name;    /* The name is the u8 database and the key. */
    cake__buf_t excerpt; /* The excerpt is encoded as in a call. */
    uint64_t hash;       /* The result of that call has this hash. */
    cake__effect_writer_t effects;
    cake__buf_t events;
} copy_t;

static cake_slice_t key_of(const copy_t *copy)
{
    return cake__slice(copy->name.data + 1, copy->name.len - 1);
}

/* Two keys of one command can share their hash, so the search falls back to the list. */
static copy_t *find_copy(const cake__host_run_t *host, unsigned db, cake_slice_t key)
{
    copy_t *copy =
        host->copies_by_key.count == 0 ? NULL : cake__map_get_u64(&host->copies_by_key, cake__key_hash(db, key));
    if (copy == NULL || (copy->name.data[0] == db && cake__slice_equal(key_of(copy), key)))
        return copy;
    CAKE_LIST_FOR_EACH(link, &host->copies)
    {
        copy = CAKE_CONTAINER_OF(link, copy_t, link);
        if (copy->name.data[0] == db && cake__slice_equal(key_of(copy), key))
            return copy;
    }
    return NULL;
}

bool cake__copies_contain(const cake__direct_t *direct, unsigned db, cake_slice_t key)
{
    return find_copy(&CAKE_CONTAINER_OF((uintptr_t)direct, cake__runner_t, direct)->shard_state.host, db, key) != NULL;
}

/* ---- Excerpts ---------------------------------------------------------------------------------------------------- */

/* A destination may also be a source, and a pattern of SORT may name it. */
static void find_overwritten_keys(cake__host_run_t *host)
{
    const cake__resp_call_t *call = host->command;
    const cake__key_spec_t *specs = call->command->keys;
    size_t target = 0;
    host->only_overwritten = cake__slice(NULL, 0);
    host->overwrites_all = (specs[0].flags & KEY_OW) != 0 && specs[1].first == 0;
    if (host->overwrites_all || cake__has_flag(call, CMD_ANY_KEY) || ((specs[0].flags | specs[1].flags) & KEY_OW) == 0)
        return;
    for (size_t at = 0; target == 0 && (at = cake__next_key(call, at)) != 0;)
        target = (cake__command_key_flags(call->command, call->argv, call->argc, at) & KEY_OW) != 0 ? at : 0;
    for (size_t at = 0; target != 0 && (at = cake__next_key(call, at)) != 0;)
        target = at != target && cake__slice_equal(call->argv[at], call->argv[target]) ? 0 : target;
    if (target != 0)
        host->only_overwritten = call->argv[target];
}

static cake_slice_t call_for_copy(cake__runner_t *runner, cake_slice_t key, const cake__excerpt_t *excerpt,
                                  cake__buf_t *encoded)
{
    cake__host_run_t *host = cake__host_of(runner);
    cake__buf_clear(encoded);
    cake__put_u8(encoded, excerpt->has_string);
    cake__put_varint(encoded, excerpt->ends);
    cake__put_bytes(encoded, excerpt->names.data, excerpt->names.len);
    cake__txn_fail(&runner->context.txn, encoded->err != 0 ? encoded->err : excerpt->names.err);
    cake__remote_call_begin(&host->call, CAKE__REMOTE_COPY, runner->direct.db, key);
    cake__put_bytes(&host->call, encoded->data, encoded->len);
    const cake_slice_t result = cake__host_call(runner);
    host->report.is_doubtful |= result.data == NULL;
    return result;
}

static uint64_t count_members(cake__runner_t *runner, cake_slice_t key)
{
    if (!cake__host_is_foreign(runner, key)) {
        const cake__object_t *object = cake__direct_peek(&runner->context.txn, key);
        return object == NULL || object->kind == CAKE__KEY_STRING ? 0 : cake__object_members(object).count;
    }
    cake__buf_t encoded = {.alloc = runner->context.alloc};
    const cake_slice_t result = call_for_copy(runner, key, &(cake__excerpt_t){.ends = 1}, &encoded);
    cake__reader_t reader = cake__reader(result.data, result.len);
    cake__buf_free(&encoded);
    return result.data == NULL ? UNKNOWN_SIZE : cake__get_varint(&reader);
}

/* All keys of a command have the same filters. */
static void choose_filter(cake__runner_t *runner, const cake__excerpt_t *excerpt)
{
    cake__host_run_t *host = cake__host_of(runner);
    bool is_known = true;
    host->filter = excerpt->filters;
    host->filter_size = UNKNOWN_SIZE;
    for (size_t i = 0; i < excerpt->filter_count; i++) {
        const uint64_t size = count_members(runner, excerpt->filters[i]);
        host->filter = size < host->filter_size ? &excerpt->filters[i] : host->filter;
        host->filter_size = cake__min_u64(size, host->filter_size);
        is_known &= size != UNKNOWN_SIZE;
    }
    host->filter_size = is_known ? host->filter_size : UNKNOWN_SIZE;
}

/* No whole value is requested before the sizes are known. A small set stays whole, and thereby keeps its order. */
static void apply_filter(cake__runner_t *runner, cake_slice_t key, cake__excerpt_t *excerpt)
{
    const cake__host_run_t *host = cake__host_of(runner);
    cake__txn_t *txn = &runner->context.txn;
    if (host->filter == NULL)
        choose_filter(runner, excerpt);
    const uint64_t size = count_members(runner, key);
    const bool is_known = size != UNKNOWN_SIZE && host->filter_size != UNKNOWN_SIZE;
    if (is_known && size <= 2 * host->filter_size + SMALL_MEMBERS)
        return;
    excerpt->ends = 1;
    const cake__object_t *filter =
        is_known && !cake__slice_equal(*host->filter, key) ? cake__direct_peek(txn, *host->filter) : NULL;
    if (filter == NULL || filter->kind == CAKE__KEY_STRING)
        return;
    for (cake__order_walk_t walk = cake__object_walk(filter); walk.left > 0 && cake__direct_spend(txn, 1);)
        cake__put_string(&excerpt->names, cake__order_next(&walk)->name);
}

static void describe_excerpt(cake__runner_t *runner, cake_slice_t key, cake__excerpt_t *excerpt)
{
    const cake__host_run_t *host = cake__host_of(runner);
    const cake__command_t *command = host->command->command;
    if (host->overwrites_all || (host->only_overwritten.data != NULL && cake__slice_equal(host->only_overwritten, key)))
        *excerpt = (cake__excerpt_t){.ends = 1};
    else if (command->spread == SPREAD_VALUES)
        excerpt->ends = 1;
    else if (command->narrow_excerpt != NULL)
        command->narrow_excerpt(host->command, key, excerpt);
    if (excerpt->filter_count > 0)
        apply_filter(runner, key, excerpt);
}

/* ---- Loading ----------------------------------------------------------------------------------------------------- */

/* The owner publishes the events of its keys, so that they keep their order. */
static void notify(cake__resp_call_t *call, char class, const char *event, cake_slice_t key)
{
    copy_t *copy = find_copy(cake__host_of(cake__runner_of(call)), call->txn->direct->db, key);
    if (copy == NULL) {
        cake__notify(call, class, event, key);
    } else if (cake__is_notified(call, class)) {
        cake__put_u8(&copy->events, (uint8_t) class);
        cake__put_string(&copy->events, cake__slice(event, strlen(event) + 1));
    }
}

static void begin_copies(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    cake__direct_t *direct = &runner->direct;
    host->has_copies = host->had_copies = true;
    host->filter = NULL;
    host->effects_at = direct->effects.bytes.len;
    host->had_ranges = direct->has_ranges;
    direct->effects.key_at = 0;
    direct->has_ranges = false;
    direct->clone_max_bytes = 0;
    runner->ops.caller.notify = notify;
    find_overwritten_keys(host);
}

/* The changes are not recorded, and the unit undoes them. The table may have the key because its bucket is moving. */
static void remove_object(cake__runner_t *runner, unsigned db, cake_slice_t key)
{
    if (runner->context.txn.err == 0 && cake__dataset_find(runner->direct.dataset, db, key) != NULL)
        cake__txn_fail(&runner->context.txn,
                       cake__dataset_change(runner->direct.dataset, &(cake__effect_t){CAKE__EFFECT_DELETE, db, key}));
}

static void load_object(cake__runner_t *runner, cake_slice_t key, cake_slice_t result)
{
    cake__txn_t *txn = &runner->context.txn;
    cake__reader_t reader = cake__reader(result.data, result.len);
    remove_object(runner, runner->direct.db, key);
    if (result.len == 0 || !cake__direct_spend(txn, result.len / BYTES_PER_OPERATION))
        return;
    (void)cake__get_varint(&reader);
    for (cake__effect_t effect = {.db = 0}; cake__direct_spend(txn, 1) && cake__effect_read(&reader, &effect);)
        cake__txn_fail(txn, cake__fits_call(&effect, runner->direct.db, key)
                                ? cake__dataset_change(runner->direct.dataset, &effect)
                                : CAKE_EPARSE);
    cake__txn_fail(txn, reader.err);
}

static void free_copy(const cake_alloc_t *alloc, copy_t *copy)
{
    cake__buf_free(&copy->name);
    cake__buf_free(&copy->excerpt);
    cake__buf_free(&copy->effects.bytes);
    cake__buf_free(&copy->events);
    cake__free(alloc, copy);
}

static copy_t *add_copy(cake__runner_t *runner, cake_slice_t key)
{
    cake__host_run_t *host = cake__host_of(runner);
    const cake_alloc_t *alloc = runner->context.alloc;
    copy_t *copy = cake__calloc(alloc, 1, sizeof *copy);
    if (copy == NULL)
        return NULL;
    copy->name.alloc = copy->excerpt.alloc = copy->effects.bytes.alloc = copy->events.alloc = alloc;
    cake__put_u8(&copy->name, (uint8_t)runner->direct.db);
    cake__put_bytes(&copy->name, key.data, key.len);
    if (copy->name.err != 0 ||
        cake__map_put_u64(&host->copies_by_key, cake__key_hash(runner->direct.db, key), copy) != 0) {
        free_copy(alloc, copy);
        return NULL;
    }
    cake__list_init(&copy->link);
    cake__list_push_back(&host->copies, &copy->link);
    return copy;
}

bool cake__copies_provide(cake__runner_t *runner, cake_slice_t key)
{
    cake__host_run_t *host = cake__host_of(runner);
    cake__txn_t *txn = &runner->context.txn;
    if (host->is_guessing || find_copy(host, runner->direct.db, key) != NULL)
        return true;
    CAKE_ASSERT(host->command != NULL);
    if (!host->has_copies)
        begin_copies(runner);
    cake__excerpt_t excerpt = {true, UINT64_MAX, {.alloc = runner->context.alloc}};
    describe_excerpt(runner, key, &excerpt);
    copy_t *copy = add_copy(runner, key);
    if (copy != NULL) {
        const cake_slice_t result = call_for_copy(runner, key, &excerpt, &copy->excerpt);
        copy->hash = cake__hash_bytes(result.data, result.len);
        load_object(runner, key_of(copy), result);
    } else {
        cake__txn_fail(txn, CAKE_ENOMEM);
    }
    cake__buf_free(&excerpt.names);
    return txn->err == 0;
}

/* ---- Writing ----------------------------------------------------------------------------------------------------- */

static cake__reader_t read_effects(const cake__direct_t *direct, size_t from)
{
    const cake__buf_t *effects = &direct->effects.bytes;
    return effects->len <= from ? cake__reader(NULL, 0) : cake__reader(effects->data + from, effects->len - from);
}

static void call_for_write(cake__runner_t *runner, const copy_t *copy)
{
    cake__buf_t *call = &cake__host_of(runner)->call;
    cake__txn_fail(&runner->context.txn, copy->effects.bytes.err != 0 ? copy->effects.bytes.err : copy->events.err);
    cake__remote_call_begin(call, CAKE__REMOTE_WRITE, copy->name.data[0], key_of(copy));
    cake__put_u64(call, copy->hash);
    cake__put_string(call, cake__buf_slice(&copy->excerpt));
    cake__put_string(call, cake__buf_slice(&copy->effects.bytes));
    cake__put_bytes(call, copy->events.data, copy->events.len);
    (void)cake__host_call(runner);
    cake__host_of(runner)->report.has_writes = true;
}

void cake__copies_end_command(cake__runner_t *runner)
{
    cake__host_run_t *host = cake__host_of(runner);
    const cake__txn_t *txn = &runner->context.txn;
    if (!host->has_copies)
        return;
    cake__reader_t reader = read_effects(&runner->direct, host->effects_at);
    for (cake__effect_t effect = {.db = 0}; txn->err == 0 && cake__effect_read(&reader, &effect);) {
        copy_t *copy = find_copy(host, effect.db, effect.key);
        CAKE_ASSERT(copy == NULL || effect.type <= CAKE__EFFECT_REMOVE);
        if (copy != NULL)
            cake__effect_write(&copy->effects, &effect);
    }
    for (cake__list_t *link; (link = cake__list_pop_front(&host->copies)) != NULL;) {
        copy_t *copy = CAKE_CONTAINER_OF(link, copy_t, link);
        if (copy->effects.bytes.len > 0 || copy->effects.bytes.err != 0 || copy->events.len > 0 ||
            copy->events.err != 0)
            call_for_write(runner, copy);
        remove_object(runner, copy->name.data[0], key_of(copy));
        free_copy(runner->context.alloc, copy);
    }
    cake__map_clear(&host->copies_by_key);
    host->has_copies = false;
    runner->direct.has_ranges = host->had_ranges;
    runner->ops.caller.notify = cake__notify;
}

static bool is_foreign(const cake__shard_state_t *shard_state, const cake__effect_t *effect)
{
    return effect->type <= CAKE__EFFECT_REMOVE && effect->db != CAKE__DATASET_META &&
           !cake__shard_state_owns(shard_state, effect->db, cake__bucket_of(effect->key));
}

/* The rollback also restores the keys that the copies have displaced. */
void cake__copies_drop_effects(cake__runner_t *runner)
{
    cake__direct_t *direct = &runner->direct;
    cake__txn_t *txn = &runner->context.txn;
    const cake__reader_t all = read_effects(direct, direct->command_start);
    const cake__buf_t messages = runner->context.messages;
    const uint64_t changes = direct->changes;
    cake__buf_t effects = {.alloc = runner->context.alloc};
    cake__put_bytes(&effects, all.at, cake__reader_left(&all));
    cake__txn_fail(txn, effects.err);
    runner->context.messages = (cake__buf_t){.alloc = messages.alloc};
    cake__runner_undo_unit(runner);
    runner->context.messages = messages;
    (void)cake__swap_restore_maps(&runner->shard_state);
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    for (cake__effect_t effect = {.db = 0}; txn->err == 0 && cake__effect_read(&reader, &effect);) {
        if (effect.type == CAKE__EFFECT_SWAP)
            cake__swap_apply(runner, effect.db, (unsigned)effect.other_db);
        else if (!is_foreign(&runner->shard_state, &effect))
            cake__direct_apply(txn, &effect);
    }
    direct->changes = changes;
    cake__buf_free(&effects);
}
