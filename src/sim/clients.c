/* Clients: they ask the stores of all nodes for puts, deletes and reads at all levels, with few keys, and note the
 * answers. Each value has the number of its operation in it, so every row that is found later tells who wrote it. */
#include "base/number.h"
#include "sim/sim.h"
#include "sim/workloads/store_shards.h"
#include "sim/waivers.h"
#include "storage/storage.h"

#include <stdio.h>

#define VALUE_HEAD  12u   /* operation u32, item u32, length u32 */
#define LAG_EVERY   8u    /* answers: finding out who lacks what is slow */
#define EARLIER_MAX 1024u /* A write can wait for an unfinished write among this many earlier operations. */
#define PARTS_MAX   4u    /* A split write has keys of at most this many slots. */

/* ---- keys and values ----------------------------------------------------------------------------------------------*/

/* Every fifth key is too long to be held by its id. Another fifth are UUIDs, which ids hold in another form.
 * In a sharded keyspace, the other four keys of each five have a common hash tag, for atomic writes. */
size_t cake__key_text(const cake__trial_t *trial, uint32_t key, char out[64])
{
    static const char *const formats[] = {"k%05u", "k%05u", "k%05u", "k%05u-longer-than-an-id-can-hold",
                                          "000%05u-7dec-41d0-a765-00a0c91e6bf6"};
    int len = snprintf(out, 64, formats[key % 5], (unsigned)key);
    if (trial->shards != NULL && key % 5 != 4)
        len += snprintf(out + len, 64 - (size_t)len, "{%u}", (unsigned)key / 5);
    return (size_t)len;
}

bool cake__key_parse(const cake__trial_t *trial, cake_slice_t text, uint32_t *key)
{
    const char *at = text.data;
    char expected[64];
    if (text.len < 6)
        return false;
    *key = 0;
    for (size_t i = at[0] == '0' ? 3 : 1, end = i + 5; i < end; i++)
        *key = *key * 10 + (uint32_t)(at[i] - '0');
    return *key < CAKE__TRIAL_KEYS_MAX && cake__key_text(trial, *key, expected) == text.len &&
           memcmp(expected, at, text.len) == 0;
}

void cake__keyspace_name(uint32_t keyspace, char out[32])
{
    /* The checkers call this for every row that is written, and snprintf would be their largest cost. */
    static const size_t head = sizeof "space-" - 1;
    memcpy(out, "space-", head);
    out[head + cake__number_text(keyspace, out + head)] = '\0';
}

void cake__stored_keyspace(const cake__trial_t *trial, uint32_t keyspace, uint32_t key, char out[32])
{
    if (trial->shards != NULL)
        memcpy(out, cake__shard_of_key(trial, keyspace, key)->name, 32);
    else
        cake__keyspace_name(keyspace, out);
}

bool cake__keyspace_parse(const cake__trial_t *trial, cake_slice_t name, uint32_t *keyspace)
{
    static const size_t head = sizeof "space-" - 1;
    const char *at = name.data;
    char text[32];
    const cake__observed_shard_t *shard = cake__observed_shard(trial, name);
    *keyspace = shard != NULL ? shard->space->number : 0;
    if (shard != NULL)
        return *keyspace < trial->plan.keyspaces;
    for (size_t i = head; i < name.len && i < head + 4; i++)
        *keyspace = *keyspace * 10 + (uint32_t)(at[i] - '0');
    if (*keyspace >= trial->plan.keyspaces)
        return false;
    cake__keyspace_name(*keyspace, text);
    return cake__slice_equal(name, cake__slice_str(text));
}

static uint8_t filler(uint32_t op, uint32_t item, size_t at)
{
    return (uint8_t)(op * 31 + item * 7 + at);
}

/* Most values are small; some are as large as the seed allows. */
static size_t make_value(const cake__op_t *op, uint32_t item, uint8_t *out)
{
    uint64_t chance = cake__mix64(((uint64_t)op->number << 8) + item + 1);
    uint32_t most = op->trial->plan.max_value_bytes;
    uint32_t len = VALUE_HEAD + (uint32_t)((chance >> 8) % (chance % 16 == 0 ? most : cake__min_u64(most, 100)));
    cake__store_le(out, op->number, 4);
    cake__store_le(out + 4, item, 4);
    cake__store_le(out + 8, len, 4);
    for (size_t i = VALUE_HEAD; i < len; i++)
        out[i] = filler(op->number, item, i);
    return len;
}

bool cake__value_parse(cake_slice_t value, uint32_t *op, uint32_t *item)
{
    const uint8_t *at = value.data;
    if (value.len < VALUE_HEAD || cake__load_le(at + 8, 4) != value.len)
        return false;
    *op = (uint32_t)cake__load_le(at, 4);
    *item = (uint32_t)cake__load_le(at + 4, 4);
    for (size_t i = VALUE_HEAD; i < value.len; i++) {
        if (at[i] != filler(*op, *item, i))
            return false;
    }
    return true;
}

/* ---- answers ------------------------------------------------------------------------------------------------------*/

static const char *const kind_names[] = {"put", "del", "get", "get_at", "scan"};

static bool is_write(const cake__op_t *op)
{
    return op->kind == CAKE__OP_PUT || op->kind == CAKE__OP_DEL;
}

/* Whether other nodes may have a write that this node's disk has refused. Batches are sent while the disk works on
 * them, with two exceptions: if storages fetch values, the others would ask this node in vain; and once a disk has
 * refused a batch, nothing is sent ahead until it has taken one of the same lane. */
static bool may_be_elsewhere(const cake__op_t *op, int err)
{
    uint64_t batches;
    cake__disk_t *disk = &op->node->disk;
    bool is_refusing = cake__disk_is_refusing(disk, op->keyspace, op->keys[0], &batches);
    bool was_whole = err != CAKE_ENOMEM && op->was_refusing && is_refusing && batches == op->lane_batches;
    return !cake__has_run_locally(op) || (!op->trial->plan.has_fetches && !was_whole);
}

static cake__op_state_t state_after(const cake__op_t *op, int err)
{
    switch (err) {
    case 0:
        return CAKE__OP_ACKED;
    case CAKE_ECONSISTENCY: /* it stays and goes on replicating */
    case CAKE_ECLOSED:
    case CAKE_EUNCERTAIN:
        return CAKE__OP_UNKNOWN;
    case CAKE_EIO:
    case CAKE_ENOSPC:
    case CAKE_ENOMEM:
        return op->may_turn_up || may_be_elsewhere(op, err) ? CAKE__OP_UNKNOWN : CAKE__OP_REFUSED;
    default:
        return CAKE__OP_REFUSED;
    }
}

/* The levels one to three count only the other replicas. A node that has joined may not count yet. */
static bool has_too_few_replicas(const cake__op_t *op)
{
    const cake__trial_t *trial = op->trial;
    const uint32_t replicas =
        trial->shards != NULL ? trial->shards->spaces[op->keyspace].fewest_replicas : trial->first_count;
    return op->level <= CAKE_THREE && op->level >= replicas;
}

static bool is_expected(const cake__op_t *op, int err)
{
    const cake__trial_t *trial = op->trial;
    if (err == 0 || err == CAKE_ENOTFOUND)
        return true;
    const bool is_local = op->kind == CAKE__OP_GET || (op->kind == CAKE__OP_SCAN && !op->has_barrier);
    const cake__needs_t needs = cake__needs_of_store(
        op->node, op->issued_ns, op->keyspace, op->kind == CAKE__OP_SCAN || op->parts > 0 ? CAKE__ANY_KEY : op->keys[0],
        is_local ? CAKE_NONE : (cake_consistency_t)op->level);
    switch (err) {
    case CAKE_ENOTENOUGHNODES:
        return cake__waive(trial, "error-with-too-few-replicas", has_too_few_replicas(op)) ||
               cake__excuse_store_unavailable(&needs);
    case CAKE_ECONSISTENCY: /* A shard has additional replicas during a move, so such a write can begin. */
        return cake__waive(trial, "error-with-too-few-replicas", trial->shards != NULL && has_too_few_replicas(op)) ||
               cake__excuse_store_error(&needs, err);
    case CAKE_ECONFLICT:
        return op->has_condition;
    case CAKE_EBUSY:
        /* A voter of a shard rejects a forwarded request that arrives after its deadline. */
        return cake__waive(trial, "error-with-too-few-replicas", trial->shards != NULL && has_too_few_replicas(op)) ||
               ((trial->plan.pending_bytes != 0 || trial->shards != NULL) && cake__excuse_store_unavailable(&needs));
    case CAKE_EUNCERTAIN: /* While a keyspace changes its replica count, only some shards may reach a level. */
        return is_write(op) && !cake__has_run_locally(op) &&
               (cake__waive(trial, "error-with-too-few-replicas", op->parts > 0 && has_too_few_replicas(op)) ||
                cake__excuse_store_unavailable(&needs));
    case CAKE_EVERSION:
        return op->has_barrier && cake__excuse_old_version(&needs);
    default:
        return cake__excuse_store_error(&needs, err);
    }
}

static void count(cake__trial_t *trial, const cake__op_t *op)
{
    cake_sim_result_t *result = trial->result;
    result->writes_acked += op->state == CAKE__OP_ACKED;
    result->writes_refused += op->state == CAKE__OP_REFUSED;
    result->writes_unknown += op->state == CAKE__OP_UNKNOWN;
}

/* Returns whether the node may have used an unsharded keyspace, which the plan will hide. */
static bool may_be_hidden(const cake__op_t *op)
{
    const cake_store_t *store = op->node->store;
    return op->lacked_plan &&
           (store->is_alone || (store->is_joined && store->sharded == NULL) || op->node->disk.has_hidden_rows);
}

static void on_done(const cake_result_t *result, void *arg)
{
    cake__op_t *op = arg;
    cake__trial_t *trial = op->trial;
    cake__trial_node_t *node = op->node;
    if (op->state != CAKE__OP_PENDING) {
        cake__violation(trial, "answers", "operation %u completed twice", op->number);
        return;
    }
    op->err = result->err;
    if (op->parts == 0)
        cake__count_result(trial, op->err);
    op->timestamp = result->err == CAKE_ECONFLICT ? 0 : result->timestamp;
    trial->told = op->timestamp;
    op->done_ns = cake__world_now_ns(trial->world);
    op->state = (uint8_t)state_after(op, result->err);
    cake__note_of(node, CAKE__MARK_NONE, "%s #%u at %s completes: %s %llx", kind_names[op->kind], op->number,
                  cake_consistency_name((cake_consistency_t)op->level),
                  result->err == 0 ? "ok" : cake_err_name(op->err), (unsigned long long)op->timestamp);
    if (result->err == CAKE_EDUPLICATE && trial->impostor_address[0] != '\0' && node != trial->replaced)
        trial->was_taken_over = true; /* a node that stops is not told of it */
    if (!is_expected(op, result->err))
        cake__violation(trial, "answers", "operation %u (%s) failed unexpectedly with %s", op->number,
                        kind_names[op->kind], cake_err_name(result->err));
    if (may_be_hidden(op)) {
        if (is_write(op) && op->state == CAKE__OP_ACKED && op->level != CAKE_NONE && cake__writer_of(op) == node)
            cake__check_acked(trial, op);
        op->state = CAKE__OP_UNKNOWN;
        op->timestamp = 0;
    } else if (!is_write(op)) {
        cake__check_read(trial, op, result);
    } else {
        count(trial, op);
        if (op->state == CAKE__OP_REFUSED)
            cake__check_refused(trial, op);
        else
            cake__check_acked(trial, op);
        cake__check_condition(trial, op, result->timestamp);
        cake__check_order(trial, op);
    }
    cake__check_clock(trial, op);
    cake__check_now(node);
    if (op->number % LAG_EVERY == 0)
        cake__check_lag(node);
    for (size_t i = 0; i < result->doc_count; i++)
        cake_doc_free(result->docs[i]);
}

void cake__clients_node_gone(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    for (uint32_t i = 0; i < trial->op_count; i++) {
        cake__op_t *op = trial->ops[i];
        if (op->node != node || op->state != CAKE__OP_PENDING)
            continue;
        op->state = CAKE__OP_UNKNOWN;
        op->err = CAKE_ECLOSED;
        if (is_write(op))
            count(trial, op);
    }
}

/* ---- when they come -----------------------------------------------------------------------------------------------*/

cake__trial_node_t *cake__next_client(cake__trial_t *trial, cake__trial_draw_t draw, uint32_t mean_ms,
                                      void (*on_client)(void *trial))
{
    if (!trial->is_chaotic || cake__has_failed(trial))
        return NULL;
    uint64_t after_ms = 1 + cake__below(trial, draw, mean_ms * 2);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + after_ms * CAKE_NS_PER_MS, on_client, trial);
    cake__trial_node_t *node = trial->nodes[cake__below(trial, draw, trial->node_count)];
    return node->state == CAKE__IS_UP ? node : NULL;
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

cake__op_t *cake__op_new(cake__trial_t *trial, cake__trial_node_t *node)
{
    if (trial->op_count == trial->op_capacity) {
        trial->op_capacity = trial->op_capacity == 0 ? 256 : trial->op_capacity * 2;
        trial->ops = cake__realloc(&cake__libc_alloc, trial->ops, trial->op_capacity * sizeof(cake__op_t *));
        CAKE_ASSERT(trial->ops != NULL);
    }
    const uint32_t disk_count = trial->shards != NULL ? trial->node_count : 0;
    cake__op_t *op = cake__sim_alloc(sizeof *op + disk_count * sizeof *op->seen_by);
    op->disk_count = disk_count;
    op->trial = trial;
    op->number = trial->op_count;
    op->node = node;
    op->node_id = node->id;
    op->center = (uint8_t)node->center;
    op->starts = node->starts;
    op->issued_ns = cake__world_now_ns(trial->world);
    cake__needs_observe(trial);
    op->node_floor = cake__max_u64(node->write_floor, node->read_floor);
    trial->ops[trial->op_count++] = op;
    return op;
}

static cake_consistency_t draw_level(cake__trial_t *trial)
{
    for (;;) {
        unsigned level = (unsigned)cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, CAKE_ALL + 1);
        if ((trial->plan.levels >> level & 1) != 0)
            return (cake_consistency_t)level;
    }
}

static void draw_keys(cake__trial_t *trial, cake__op_t *op, uint32_t items)
{
    while (op->count < items) {
        uint16_t key = (uint16_t)cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, trial->plan.keys);
        if (trial->shards != NULL && op->count > 0) /* An atomic write stays in one slot. */
            key = op->keys[0] % 5 == 4 ? op->keys[0] : (uint16_t)(op->keys[0] / 5 * 5 + key % 4);
        bool is_new = key < trial->plan.keys;
        for (unsigned i = 0; i < op->count; i++)
            is_new &= op->keys[i] != key;
        if (is_new)
            op->keys[op->count++] = key;
        else
            items--;
    }
}

static void draw_op(cake__trial_t *trial, cake__op_t *op)
{
    uint64_t chance = cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, 100);
    bool is_read = chance < trial->plan.read_share;
    chance = cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, 100);
    if (is_read)
        op->kind = chance < trial->plan.scan_share ? CAKE__OP_SCAN : chance < 60 ? CAKE__OP_GET : CAKE__OP_GET_AT;
    else
        op->kind = chance < trial->plan.delete_share ? CAKE__OP_DEL : CAKE__OP_PUT;
    op->level = (uint8_t)draw_level(trial);
    op->keyspace = (uint16_t)cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, trial->plan.keyspaces);
    if (has_too_few_replicas(op) && cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, 8) != 0) /* It can only fail. */
        op->level = CAKE_QUORUM;
    uint32_t items = 1;
    if (!is_read && cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, 100) < trial->plan.many_share)
        items = 2 + (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, CAKE__OP_ITEMS_MAX - 1);
    draw_keys(trial, op, items);
    if (!is_read)
        trial->writes_left -= op->count < trial->writes_left ? op->count : trial->writes_left;
}

static int ask_edits(cake_store_t *store, const char *keyspace, cake__op_t *op, const cake_item_t *items)
{
    cake_edit_t edits[CAKE__OP_ITEMS_MAX];
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = (cake_consistency_t)op->level;
    for (uint32_t i = 0; i < op->count; i++)
        edits[i] = (cake_edit_t){.key = items[i].key,
                                 .value = items[i].value,
                                 .len = items[i].len,
                                 .is_delete = cake__op_deletes(op, i),
                                 .has_condition = i == 0 && op->has_condition,
                                 .expected = op->expected};
    return cake_store_write_async(store, keyspace, edits, op->count, &options, on_done, op);
}

static int ask_put(cake_store_t *store, const char *keyspace, cake__op_t *op)
{
    cake_item_t items[CAKE__OP_ITEMS_MAX];
    char texts[CAKE__OP_ITEMS_MAX][64];
    uint32_t most = op->trial->plan.max_value_bytes + VALUE_HEAD;
    uint8_t *values = cake__sim_alloc((size_t)most * op->count);
    for (uint32_t i = 0; i < op->count; i++) {
        items[i].key = cake_key_bytes(texts[i], cake__key_text(op->trial, op->keys[i], texts[i]));
        items[i].value = values + (size_t)i * most;
        items[i].len = make_value(op, i, values + (size_t)i * most);
    }
    cake_consistency_t level = (cake_consistency_t)op->level;
    int err;
    if (op->deletes != 0 || (op->has_condition && op->count > 1))
        err = ask_edits(store, keyspace, op, items);
    else if (op->has_condition)
        err = cake_store_put_if_async(store, keyspace, items[0].key, items[0].value, items[0].len, op->expected, level,
                                      on_done, op);
    else if (op->count > 1)
        err = cake_store_put_many_async(store, keyspace, items, op->count, level, on_done, op);
    else
        err = cake_store_put_async(store, keyspace, items[0].key, items[0].value, items[0].len, level, on_done, op);
    cake__free(&cake__libc_alloc, values);
    return err;
}

/* ---- scans: calls that wait, as from an application's thread ------------------------------------------------------*/

typedef struct {
    cake__op_t *op;
    cake_scan_t range;
    char after[64], prefix[64];
    cake_hlc_t *found; /* per key */
    size_t count;
    cake_slice_t last;
    char last_text[64];
} scanning_t;

/* Half of the scans ask for a part: below a prefix, after a key, with a limit, or without the values. */
static void choose_range(scanning_t *scanning)
{
    const cake__op_t *op = scanning->op;
    uint64_t chance = cake__mix64(op->number + 1);
    size_t len = cake__key_text(op->trial, op->keys[0], scanning->after);
    if ((chance & 1) != 0)
        return;
    if ((chance & 2) != 0)
        scanning->range.after = cake__slice(scanning->after, len);
    len = cake__key_text(op->trial, (uint32_t)((chance >> 8) % op->trial->plan.keys), scanning->prefix);
    if ((chance & 4) != 0)
        scanning->range.prefix = cake__slice(scanning->prefix, 1 + (chance >> 24) % len);
    scanning->range.limit = (chance & 8) != 0 ? 1 + (chance >> 32) % 8 : 0;
    scanning->range.keys_only = (chance & 16) != 0;
}

static bool is_asked_for(const scanning_t *scanning, cake_slice_t key)
{
    const cake_scan_t *range = &scanning->range;
    return cake__slice_compare(range->after, key) < 0 && cake__slice_has_prefix(key, range->prefix);
}

static int on_scanned(void *arg, const cake_doc_t *doc)
{
    scanning_t *scanning = arg;
    cake__trial_t *trial = scanning->op->trial;
    cake_slice_t key = cake_doc_key(doc), value = cake_doc_value(doc);
    uint32_t number, item, at = 0;
    bool has_value = !scanning->range.keys_only || value.len > 0;
    if (!cake__key_parse(trial, key, &at) || at >= trial->plan.keys ||
        (has_value && !cake__value_parse(value, &number, &item)))
        cake__violation(trial, "reads", "scan %u returned a document that was never written", scanning->op->number);
    else if (cake__slice_compare(scanning->last, key) >= 0)
        cake__violation(trial, "reads", "scan %u returned keys out of order", scanning->op->number);
    else if (!is_asked_for(scanning, key) || (scanning->range.limit > 0 && scanning->count == scanning->range.limit))
        cake__violation(trial, "reads", "scan %u returned documents outside its range or limit", scanning->op->number);
    if (cake__has_failed(trial))
        return CAKE_ECORRUPT;
    scanning->found[at] = cake_doc_timestamp(doc);
    scanning->count++;
    memcpy(scanning->last_text, key.data, key.len);
    scanning->last = cake__slice(scanning->last_text, key.len);
    return 0;
}

/* Checks the keys up to the one at which the limit has ended the scan. */
static void check_scanned(const scanning_t *scanning, cake__op_t *const *reads)
{
    cake__trial_t *trial = scanning->op->trial;
    bool is_cut = scanning->range.limit > 0 && scanning->count == scanning->range.limit;
    for (uint32_t at = 0; at < trial->plan.keys; at++) {
        char text[64];
        cake_slice_t key = cake__slice(text, cake__key_text(trial, at, text));
        if (is_asked_for(scanning, key) && (!is_cut || cake__slice_compare(key, scanning->last) <= 0))
            cake__check_scanned(trial, reads[at], scanning->found[at]);
    }
}

static size_t size_of(const cake__op_t *op)
{
    return sizeof *op + op->disk_count * sizeof *op->seen_by;
}

static void note_seen(cake__op_t *op)
{
    op->seen = op->node->disk.seen[cake__place(op, 0)];
    for (uint32_t i = 0; i < op->disk_count; i++)
        op->seen_by[i] = op->trial->nodes[i]->disk.seen[cake__place(op, 0)];
}

/* A scan is checked like one read of each key. */
static void scan(cake__trial_t *trial, cake__trial_node_t *node, cake__op_t *op)
{
    uint32_t keys = trial->plan.keys;
    cake__op_t **reads = cake__sim_alloc(keys * sizeof(cake__op_t *));
    scanning_t scanning = {.op = op, .found = cake__sim_alloc(keys * sizeof(cake_hlc_t))};
    char keyspace[32];
    choose_range(&scanning);
    cake__keyspace_name(op->keyspace, keyspace);
    for (uint32_t key = 0; key < keys; key++) {
        reads[key] = memcpy(cake__sim_alloc(size_of(op)), op, size_of(op));
        reads[key]->keys[0] = (uint16_t)key;
        note_seen(reads[key]);
        reads[key]->key_floor = cake__floor_of_read(trial, reads[key]);
    }
    trial->result->scans++;
    node->waiting++;
    op->err = op->has_barrier ? cake_store_scan_at(node->store, keyspace, &scanning.range,
                                                   (cake_consistency_t)op->level, on_scanned, &scanning, NULL, 0)
                              : cake_store_scan(node->store, keyspace, &scanning.range, on_scanned, &scanning);
    node->waiting--;
    for (uint32_t key = 0; may_be_hidden(op) && key < keys; key++)
        reads[key]->key_floor = 0;
    op->state = op->err == 0 ? CAKE__OP_ACKED : CAKE__OP_REFUSED;
    cake__count_result(trial, op->err);
    cake__note_of(node, CAKE__MARK_NONE, "scan #%u completes: %s", op->number,
                  op->err == 0 ? "ok" : cake_err_name(op->err));
    if (op->err == 0)
        check_scanned(&scanning, reads);
    else if (!is_expected(op, op->err))
        cake__violation(trial, "answers", "scan %u failed unexpectedly with %s", op->number, cake_err_name(op->err));
    for (uint32_t key = 0; key < keys; key++)
        cake__free(&cake__libc_alloc, reads[key]);
    cake__free(&cake__libc_alloc, reads);
    cake__free(&cake__libc_alloc, scanning.found);
}

static int ask(cake_store_t *store, cake__op_t *op)
{
    char keyspace[32], texts[CAKE__OP_ITEMS_MAX][64];
    cake_key_t keys[CAKE__OP_ITEMS_MAX];
    cake_consistency_t level = (cake_consistency_t)op->level;
    cake__keyspace_name(op->keyspace, keyspace);
    for (uint32_t i = 0; i < op->count; i++)
        keys[i] = cake_key_bytes(texts[i], cake__key_text(op->trial, op->keys[i], texts[i]));
    switch ((cake__op_kind_t)op->kind) {
    case CAKE__OP_PUT:
        return ask_put(store, keyspace, op);
    case CAKE__OP_DEL:
        if (op->has_condition)
            return cake_store_del_if_async(store, keyspace, keys[0], op->expected, level, on_done, op);
        return op->count > 1 ? cake_store_del_many_async(store, keyspace, keys, op->count, level, on_done, op)
                             : cake_store_del_async(store, keyspace, keys[0], level, on_done, op);
    case CAKE__OP_GET:
        return cake_store_get_async(store, keyspace, keys[0], on_done, op);
    case CAKE__OP_SCAN:
        break;
    case CAKE__OP_GET_AT:
        return cake_store_get_at_async(store, keyspace, keys[0], level, on_done, op);
    }
    return CAKE_EINVAL;
}

static bool follows_forwarded_write(const cake__op_t *op)
{
    const cake__trial_t *trial = op->trial;
    for (uint32_t i = op->number; trial->shards != NULL && is_write(op) && i-- > 0 && op->number - i < EARLIER_MAX;) {
        const cake__op_t *other = trial->ops[i];
        if (other->node == op->node && other->state == CAKE__OP_PENDING && is_write(other) &&
            other->keyspace == op->keyspace && trial->key_slots[other->keys[0]] == trial->key_slots[op->keys[0]] &&
            !cake__has_run_locally(other))
            return true;
    }
    return false;
}

static void note_state(cake__op_t *op)
{
    cake__disk_t *disk = &op->node->disk;
    note_seen(op);
    op->key_floor = cake__floor_of_read(op->trial, op);
    op->was_refusing = cake__disk_is_refusing(disk, op->keyspace, op->keys[0], &op->lane_batches);
    op->lacked_plan = op->trial->shards != NULL && op->node->store->sharded == NULL;
    op->follows_forwarded = follows_forwarded_write(op);
    op->is_of_refused = cake_node_is_duplicate(op->node->node);
}

void cake__op_ask(cake__op_t *op)
{
    cake__trial_t *trial = op->trial;
    cake__trial_node_t *node = op->node;
    bool writes = is_write(op);
    note_state(op);
    trial->result->writes_asked += writes ? op->count : 0;
    trial->result->reads += !writes;
    trial->requests++;
    char key[64];
    cake__key_text(op->trial, op->keys[0], key);
    cake__note_of(node, CAKE__MARK_NONE, "%s #%u %u/%s%s at %s%s", kind_names[op->kind], op->number,
                  (unsigned)op->keyspace, key, op->count > 1 ? " and more" : "",
                  cake_consistency_name((cake_consistency_t)op->level), op->has_condition ? ", with a condition" : "");
    if (op->kind == CAKE__OP_SCAN) {
        scan(trial, node, op);
        return;
    }
    int err = ask(node->store, op);
    if (err == 0)
        return;
    op->state = CAKE__OP_REFUSED;
    op->err = err;
    if (writes)
        count(trial, op);
    if (!is_expected(op, err))
        cake__violation(trial, "answers", "operation %u (%s) failed unexpectedly with %s", op->number,
                        kind_names[op->kind], cake_err_name(err));
}

/* Mostly expects the document that this node has; sometimes that of another node, or that there is none. */
static void draw_condition(cake__trial_t *trial, cake__op_t *op)
{
    bool may_have = op->count == 1 || op->kind == CAKE__OP_PUT;
    if (!may_have || cake__below(trial, CAKE__TRIAL_DRAW_ADDED, 100) >= trial->plan.condition_share)
        return;
    bool is_of_other = cake__below(trial, CAKE__TRIAL_DRAW_ADDED, 8) == 0;
    uint64_t other = cake__below(trial, CAKE__TRIAL_DRAW_ADDED, trial->node_count);
    const cake__disk_t *disk = is_of_other ? &trial->nodes[other]->disk : &op->node->disk;
    for (uint32_t i = 0; i < trial->node_count && !cake__is_replica_of_key(disk->node, op->keyspace, op->keys[0]); i++)
        disk = &trial->nodes[(other + i) % trial->node_count]->disk;
    const cake__stamp_t *seen = &disk->seen[cake__place(op, 0)];
    op->has_condition = true;
    if (!seen->is_tombstone && !seen->was_killed && cake__below(trial, CAKE__TRIAL_DRAW_ADDED, 16) != 0)
        op->expected = seen->hlc;
}

/* The client has been told a stamp by another node, and tells this one: its write must be ordered after that stamp. */
static void travel(cake__trial_t *trial, cake__trial_node_t *node, cake__op_t *op)
{
    cake_hlc_t told = trial->told;
    if (trial->plan.has_travellers && told != 0 && cake_node_observe(node->node, told) == 0)
        op->node_floor = cake__max_u64(op->node_floor, told);
}

/* ---- Split writes ---------------------------------------------------------------------------------------------------
 * A write with may_split is atomic only within each slot, so the checkers see one operation for each slot. */

static void end_as_unknown(cake__op_t *part, int err)
{
    part->state = CAKE__OP_UNKNOWN;
    part->err = err;
    part->done_ns = cake__world_now_ns(part->trial->world);
    count(part->trial, part);
}

/* The result has only the latest timestamp, so the disks supply that of each part. They cannot supply it if a later
 * write in the same batch has replaced the part, or if the part may have run twice. */
static void end_part(cake__op_t *part, const cake_result_t *result)
{
    if (result->err != 0 || part->first_stamp == 0 || part->met_full_disk) {
        end_as_unknown(part, result->err);
        if (result->err == 0)
            cake__check_part_replaced(part->trial, part);
        return;
    }
    cake_result_t own = *result;
    own.timestamp = part->first_stamp + (part->count - 1u) * CAKE__STAMP_CLASSES;
    if (own.timestamp > result->timestamp)
        cake__violation(part->trial, "clock", "operation %u has a later timestamp than its split write", part->number);
    on_done(&own, part);
}

static void on_split_done(const cake_result_t *result, void *arg)
{
    const cake__op_t *first = arg;
    cake__note_of(first->node, CAKE__MARK_NONE, "split write #%u completes: %s", first->number,
                  result->err == 0 ? "ok" : result->message);
    if (first->state != CAKE__OP_PENDING)
        cake__violation(first->trial, "answers", "operation %u completed twice", first->number);
    if (!is_expected(first, result->err))
        cake__violation(first->trial, "answers", "split write %u failed unexpectedly with %s", first->number,
                        cake_err_name(result->err));
    cake__count_result(first->trial, result->err);
    for (uint32_t i = 0; i < first->parts; i++)
        end_part(first->trial->ops[first->number + i], result);
}

/* Adds operations for further slots after the first one, and returns the number of all parts. */
static uint8_t draw_parts(cake__trial_t *trial, const cake__op_t *first)
{
    uint8_t parts = 1;
    for (unsigned tries = 1; tries < PARTS_MAX; tries++) {
        cake__op_t drawn = {0};
        bool is_new = true;
        draw_keys(trial, &drawn, 1 + (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, 3));
        for (unsigned i = 0; i < parts; i++)
            is_new &= trial->key_slots[trial->ops[first->number + i]->keys[0]] != trial->key_slots[drawn.keys[0]];
        if (!is_new)
            continue;
        cake__op_t *part = cake__op_new(trial, first->node);
        part->level = first->level;
        part->keyspace = first->keyspace;
        part->count = drawn.count;
        memcpy(part->keys, drawn.keys, sizeof part->keys);
        parts++;
    }
    return parts;
}

static void ask_split(cake__trial_t *trial, cake__op_t *first)
{
    cake_edit_t edits[PARTS_MAX * CAKE__OP_ITEMS_MAX];
    char keyspace[32], texts[CAKE_COUNT_OF(edits)][64];
    const size_t most = trial->plan.max_value_bytes + VALUE_HEAD;
    const uint8_t parts = draw_parts(trial, first);
    uint8_t *values = cake__sim_alloc(most * parts * CAKE__OP_ITEMS_MAX);
    size_t total = 0;
    for (uint32_t i = 0; i < parts; i++) {
        cake__op_t *part = trial->ops[first->number + i];
        part->parts = parts;
        note_state(part);
        for (uint32_t item = 0; item < part->count; item++, total++)
            edits[total] = (cake_edit_t){
                .key = cake_key_bytes(texts[total], cake__key_text(trial, part->keys[item], texts[total])),
                .value = values + total * most,
                .len = make_value(part, item, values + total * most)};
    }
    const cake_write_options_t options = {
        .size = sizeof options, .level = (cake_consistency_t)first->level, .may_split = true};
    trial->result->writes_asked += total;
    trial->requests++;
    cake__keyspace_name(first->keyspace, keyspace);
    cake__note_of(first->node, CAKE__MARK_NONE, "split write #%u of %u parts in %s at %s", first->number, parts,
                  keyspace, cake_consistency_name(options.level));
    const int err = cake_store_write_async(first->node->store, keyspace, edits, total, &options, on_split_done, first);
    cake__free(&cake__libc_alloc, values);
    if (err != 0)
        on_split_done(&(cake_result_t){.err = err, .message = cake_strerror(err)}, first);
}

/* ---- Random requests --------------------------------------------------------------------------------------------- */

/* The client does not wait for the result of the first write, so the two writes test the order of a key. */
static void write_again(const cake__op_t *first)
{
    cake__op_t *op = cake__op_new(first->trial, first->node);
    op->kind = CAKE__OP_PUT;
    op->level = first->level;
    op->keyspace = first->keyspace;
    op->keys[op->count++] = first->keys[0];
    cake__op_ask(op);
}

void cake__ask_store(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    cake__op_t *op = cake__op_new(trial, node);
    draw_op(trial, op);
    /* A scan blocks its thread, and an operator may destroy the node at any time. */
    if (trial->shards != NULL && !cake__has_operator_workload(trial) && op->kind == CAKE__OP_GET_AT &&
        op->level != CAKE_NONE && cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, 2) == 0) {
        op->kind = CAKE__OP_SCAN;
        op->has_barrier = true;
    }
    if (trial->shards != NULL && op->kind == CAKE__OP_PUT && node->store->sharded != NULL &&
        cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, 100) < trial->shards->split_share) {
        ask_split(trial, op);
        return;
    }
    if (op->kind == CAKE__OP_PUT && op->count > 1) /* a third of them deletes, too */
        op->deletes = (uint8_t)(cake__below(trial, CAKE__TRIAL_DRAW_ADDED, 3) == 0
                                    ? cake__below(trial, CAKE__TRIAL_DRAW_ADDED, (1u << op->count) - 1)
                                    : 0);
    if (is_write(op)) {
        draw_condition(trial, op);
        travel(trial, node, op);
    }
    cake__op_ask(op);
    if (trial->shards != NULL && is_write(op) && cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, 8) == 0)
        write_again(op);
}

/* Some clients of a process that was replaced go on asking it. */
static cake__trial_node_t *choose_node(cake__trial_t *trial)
{
    cake__trial_node_t *node = trial->nodes[cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, trial->node_count)];
    bool was_replaced = trial->replaced != NULL && trial->replaced->id == node->id;
    return was_replaced && cake__below(trial, CAKE__TRIAL_DRAW_REPLACED, 2) == 0 ? trial->replaced : node;
}

/* Spreads all writes over the time of chaos, with a burst now and then. */
static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    if (!trial->is_chaotic || trial->writes_left == 0 || cake__has_failed(trial))
        return;
    uint64_t now_ns = cake__world_now_ns(trial->world);
    if (now_ns >= trial->chaos_ends_ns)
        return; /* the chaos ends as soon as a waiting thread goes on */
    uint64_t left_ns = trial->chaos_ends_ns - now_ns;
    unsigned burst = cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, 20) == 0 ? 8 : 1;
    burst *= 1 + (unsigned)cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, trial->plan.crowd);
    bool is_of_one = cake__below(trial, CAKE__TRIAL_DRAW_ADDED, 2) == 0; /* so that they go into one batch */
    cake__trial_node_t *node = NULL;
    uint64_t mean_ns = left_ns / (trial->writes_left + 1) * burst;
    for (unsigned i = 0; i < burst && trial->writes_left > 0; i++) {
        cake__trial_node_t *other = choose_node(trial);
        node = node == NULL || !is_of_one ? other : node;
        if (node->state == CAKE__IS_UP && node->waiting == 0)
            cake__ask_store(node);
    }
    cake__world_at(trial->world, now_ns + cake__below(trial, CAKE__TRIAL_DRAW_CLIENTS, mean_ns * 2 + 2), on_client,
                   trial);
}

void cake__clients_start(cake__trial_t *trial)
{
    trial->writes_left = trial->options.writes;
    cake__world_at(trial->world, cake__world_now_ns(trial->world), on_client, trial);
}

void cake__clients_free(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->op_count; i++)
        cake__free(&cake__libc_alloc, trial->ops[i]);
    cake__free(&cake__libc_alloc, trial->ops);
}
