#include "resp/commands/dump.h"

#include "rdb/decode.h"
#include "rdb/encode.h"
#include "resp/commands/registry.h"
#include "types/engine/direct.h"

#define FIRST_ITEM          (UINT64_C(1) << 63) /* A list can grow equally far in both directions from this number. */
#define BYTES_PER_OPERATION 64u                 /* Encoding or verifying so many bytes uses up one operation. */
#define EFFECT_BYTES_MIN    5u         /* An effect has at least so many bytes besides its name and its value. */
#define ENTRY_FIELDS_MAX    (1u << 20) /* No XADD has more fields, and each one takes 32 bytes during a restore. */

typedef struct {
    cake__txn_t *txn;
    cake_slice_t key;
    cake__key_kind_t kind;
    uint64_t count;        /* So many elements have been visited. */
    uint64_t effect_bytes; /* Writing the checked elements takes at least so many bytes of effects. */
    uint64_t member_count; /* So many members have been written. */
} restoration_t;

/* ---- DUMP -------------------------------------------------------------------------------------------------------- */

void cake__dump_string(cake__resp_call_t *call, const cake__object_t *object, cake_rdb_visit_fn visit, void *arg)
{
    (void)visit(arg, &(cake_rdb_element_t){.value = cake__object_string(object)});
}

void cake__dump_items(cake__resp_call_t *call, const cake__object_t *object, cake_rdb_visit_fn visit, void *arg)
{
    cake__order_walk_t walk = cake__object_walk(object);
    for (int err = 0; walk.left > 0 && err == 0;) {
        const cake__scored_t *member = cake__order_next(&walk);
        cake_rdb_element_t item = {.name = member->name, .value = member->value, .expires_ms = member->expires_ms};
        if (object->kind == CAKE__KEY_SORTED)
            item.score = cake__score_of(cake__load_be(member->value.data, sizeof(uint64_t)));
        err = visit(arg, &item);
    }
}

void cake__dump_write(cake__resp_call_t *call, const cake__object_t *object, cake__buf_t *out)
{
    const cake__data_type_t *type = &cake__data_types[object->kind];
    cake__rdb_encoder_t encoder;
    if (!cake__direct_spend(call->txn, (size_t)cake__object_bytes(object) / BYTES_PER_OPERATION))
        return;
    cake__rdb_encoder_init(&encoder, CAKE_RDB_REDIS, out->alloc, out->max);
    cake__rdb_encoder_begin(&encoder, type->rdb_type);
    type->dump(call, object, cake__rdb_encoder_add, &encoder);
    cake__rdb_put_dump(out, &encoder);
    cake__txn_fail(call->txn, out->err);
    cake__rdb_encoder_free(&encoder);
}

/* ---- RESTORE ----------------------------------------------------------------------------------------------------- */

static cake__key_kind_t kind_of_rdb_type(cake_rdb_type_t type)
{
    size_t kind = CAKE__KEY_STRING;
    while (kind < CAKE__KEY_KINDS && cake__data_types[kind].rdb_type != type)
        kind++;
    CAKE_ASSERT(kind < CAKE__KEY_KINDS);
    return (cake__key_kind_t)kind;
}

static bool has_expired(const restoration_t *restoration, const cake_rdb_element_t *element)
{
    return element->expires_ms != 0 && element->expires_ms <= restoration->txn->now_ms;
}

/* Returns a lower bound for the effects of a measured element. A position in a list and a score have eight bytes. */
static uint64_t effect_bytes_of(cake__key_kind_t kind, const cake_rdb_element_t *element)
{
    if (element->kind == CAKE_RDB_ENTRY || element->kind == CAKE_RDB_PENDING)
        return EFFECT_BYTES_MIN + CAKE__RDB_ID_BYTES + 2 * element->field_count + element->value.len;
    const bool has_number = kind == CAKE__KEY_LIST || kind == CAKE__KEY_SORTED;
    return EFFECT_BYTES_MIN + element->name.len + element->value.len + (has_number ? sizeof(uint64_t) : 0);
}

/* A small payload can expand to a large value, so the limits are checked before any element is held in memory. */
static int check_element(void *arg, const cake_rdb_element_t *element)
{
    restoration_t *restoration = arg;
    restoration->count++;
    if (!has_expired(restoration, element))
        restoration->effect_bytes += effect_bytes_of(restoration->kind, element);
    cake__direct_check_size(restoration->txn, restoration->kind == CAKE__KEY_STRING ? element->value.len : 0,
                            restoration->effect_bytes);
    if (element->field_count > ENTRY_FIELDS_MAX)
        cake__txn_refuse(restoration->txn, "the stream entry is too large: an entry can have at most 1,048,576 fields");
    if (!cake__direct_spend(restoration->txn, 1 + element->field_count))
        return CAKE_ECANCELED;
    return element->expires_ms <= CAKE__FIELD_EXPIRY_MAX ? 0 : CAKE_EPARSE;
}

/* One string can take seconds to expand, so the event loop thread must give up before it begins. */
static bool spend_on_expansion(void *txn, uint64_t len)
{
    return cake__direct_spend(txn, (size_t)len / BYTES_PER_OPERATION);
}

bool cake__dump_check(cake__resp_call_t *call, cake_slice_t dump)
{
    restoration_t restoration = {call->txn};
    cake__rdb_input_t input;
    if (!cake__direct_spend(call->txn, dump.len / BYTES_PER_OPERATION))
        return false;
    restoration.kind = kind_of_rdb_type(cake__rdb_dump_open(&input, dump, call->txn->alloc));
    input.is_measuring = true;
    input.may_expand = spend_on_expansion;
    input.arg = call->txn;
    cake__rdb_dump_decode(&input, check_element, &restoration);
    cake__rdb_input_free(&input);
    if (input.err == CAKE_ENOMEM)
        cake__txn_fail(call->txn, input.err);
    if (call->txn->err != 0)
        return false;
    if (input.err == CAKE_ECORRUPT)
        return cake__reject(call, "ERR DUMP payload version or checksum are wrong");
    if (input.err == CAKE_EVERSION) {
        cake__reply_error(&call->reply, "ERR Bad data format: %s", input.problem);
        return false;
    }
    return (input.err == 0 && restoration.count > 0) || cake__reject(call, "ERR Bad data format");
}

static int restore_value(void *arg, const cake_rdb_element_t *element)
{
    const restoration_t *restoration = arg;
    cake__direct_set_string(restoration->txn, restoration->key, element->value, 0);
    return restoration->txn->err == 0 ? 0 : CAKE_ECANCELED;
}

void cake__restore_string(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__rdb_input_t *input)
{
    cake__rdb_dump_decode(input, restore_value, &(restoration_t){call->txn, key, kind});
}

/* Repeated members compress well, and would fill the log without adding to the value. Redis rejects them too. */
static void put_new_member(restoration_t *restoration, cake__effect_t put)
{
    if (put.kind == CAKE__KEY_HASH)
        cake__direct_check_size(restoration->txn, put.value.len, 0);
    cake__direct_change(restoration->txn, put);
    const cake__object_t *object = cake__direct_peek(restoration->txn, restoration->key);
    if (object != NULL && cake__object_members(object).count != ++restoration->member_count)
        cake__txn_refuse(restoration->txn, "Bad data format: two members or fields have the same name");
}

static int restore_item(void *arg, const cake_rdb_element_t *item)
{
    restoration_t *restoration = arg;
    cake__effect_t put = {CAKE__EFFECT_PUT,     .key = restoration->key,        .name = item->name,
                          .value = item->value, .expires_ms = item->expires_ms, .kind = restoration->kind};
    uint8_t bytes[sizeof(uint64_t)];
    uint64_t sortable;
    if (restoration->kind == CAKE__KEY_LIST) {
        cake__store_be(bytes, FIRST_ITEM + restoration->count, sizeof bytes);
        put.name = cake__slice(bytes, sizeof bytes);
    } else if (restoration->kind == CAKE__KEY_SORTED && cake__score_sortable(item->score, &sortable)) {
        cake__store_be(bytes, sortable, sizeof bytes);
        put.value = cake__slice(bytes, sizeof bytes);
    }
    if (!has_expired(restoration, item))
        put_new_member(restoration, put);
    restoration->count++;
    return restoration->txn->err == 0 ? 0 : CAKE_ECANCELED;
}

void cake__restore_items(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__rdb_input_t *input)
{
    cake__rdb_dump_decode(input, restore_item, &(restoration_t){call->txn, key, kind});
}

void cake__dump_restore(cake__resp_call_t *call, cake_slice_t key, cake_slice_t dump)
{
    cake__rdb_input_t input;
    const cake__key_kind_t kind = kind_of_rdb_type(cake__rdb_dump_open(&input, dump, call->txn->alloc));
    cake__data_types[kind].restore(call, kind, key, &input);
    cake__rdb_input_free(&input);
    cake__txn_fail(call->txn, input.err);
}
