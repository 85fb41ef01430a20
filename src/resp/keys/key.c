/* What a key stands for: its records (types/record.h), and how commands read and change them together.
 *
 *   string     the document of that key, whose first byte may be FF: then it has another FF in front
 *   number     the same, and what nodes have added to it since (types/share.h): its value is the sum of both
 *   hash, set  a record for each field and member */
#include <stdio.h>

#include "resp/commands/command.h"
#include "resp/protocol/request.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/lease.h"
#include "types/share.h"

static const uint8_t kinds[] = {[CAKE__KEY_HASH] = CAKE__RECORD_FIELD,
                                [CAKE__KEY_SET] = CAKE__RECORD_MEMBER,
                                [CAKE__KEY_SORTED] = CAKE__RECORD_SCORED,
                                [CAKE__KEY_LIST] = CAKE__RECORD_ITEM};

static cake__record_key_t prefix_of(cake__resp_call_t *call, uint8_t kind, cake_slice_t key)
{
    cake__record_key_t prefix;
    if (cake__record_prefix(kind, key, sizeof(uint64_t), &prefix) != 0) {
        call->plan->err = call->plan->err != 0 ? call->plan->err : CAKE_ETOOBIG;
        prefix.len = 0; /* no record begins so */
    }
    return prefix;
}

static cake_slice_t bytes_of(const cake__record_key_t *key)
{
    return cake__slice(key->data, key->len);
}

/* ---- when it ends -------------------------------------------------------------------------------------------------*/

typedef struct {
    cake_hlc_t below;
    uint64_t ends_ms;
    bool is_over;
    cake__wipe_key_t wipe, lease;
} life_t;

/* As cake__life_of, with what is planned. */
static life_t life_of(cake__resp_call_t *call, const cake__record_key_t *prefix)
{
    life_t life = {0};
    cake__found_t found;
    if (!cake__wipe_key(bytes_of(prefix), &life.wipe))
        return life;
    cake__lease_key(&life.wipe, &life.lease);
    const cake_slice_t wipe = cake__slice(life.wipe.data, life.wipe.len);
    const cake_slice_t lease = cake__slice(life.lease.data, life.lease.len);
    if (cake__kinds_have(call->plan->kinds, wipe) && cake__plan_get(call->plan, wipe, &found) &&
        found.hlc != UINT64_MAX)
        life.below = found.hlc;
    if (!cake__plan_may_have(call->plan, lease) || !cake__plan_get(call->plan, lease, &found) || found.hlc < life.below)
        return life;
    life.ends_ms = cake__lease_at(found.key, found.value);
    life.is_over = life.ends_ms != 0 && cake__is_over(call->plan->store, life.ends_ms);
    if (life.is_over) {
        life.below = cake__max_u64(life.below, cake_hlc_from_parts(life.ends_ms, 0));
        life.ends_ms = 0;
    }
    return life;
}

static void set_end(cake__resp_call_t *call, const life_t *life, uint64_t expires_ms)
{
    uint8_t value[CAKE__LEASE_BYTES];
    const cake_slice_t lease = cake__slice(life->lease.data, life->lease.len);
    if (expires_ms != 0) {
        cake__lease_put(expires_ms, value);
        cake__plan_put(call->plan, lease, cake__slice(value, sizeof value), 0);
    } else if (life->ends_ms != 0 || life->is_over) {
        cake__plan_delete(call->plan, lease);
    }
}

/* ---- numbers ------------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__resp_call_t *call;
    cake__record_key_t prefix;
    cake__shares_t shares;
    life_t life;
    cake_hlc_t below;
} counter_t;

static bool on_share(void *arg, const cake__found_t *found)
{
    counter_t *counter = arg;
    const cake_alloc_t *alloc = counter->call->plan->alloc;
    cake__share_t *share;
    if (found->key.len != counter->prefix.len + sizeof(uint64_t))
        return true;
    uint64_t run = cake__load_be((const uint8_t *)found->key.data + counter->prefix.len, sizeof run);
    int err = cake__share_parse(alloc, run, found->value, &share);
    if (err == 0 && (err = cake__shares_put(alloc, &counter->shares, share)) != 0)
        cake__free(alloc, share);
    if (err != 0)
        counter->call->plan->err = err;
    return err == 0;
}

/* To be freed. False: nobody has added anything to it. */
static bool read_counter(cake__resp_call_t *call, cake_slice_t key, counter_t *out)
{
    *out = (counter_t){.call = call, .prefix = prefix_of(call, CAKE__RECORD_SHARE, key)};
    out->life = life_of(call, &out->prefix);
    out->below =
        cake__max_u64(out->life.below, cake__cleared_below(call->plan->store, cake__slice_str(call->plan->keyspace)));
    if (cake__plan_may_have(call->plan, bytes_of(&out->prefix)))
        cake__plan_scan(call->plan, bytes_of(&out->prefix), false, on_share, out);
    return out->shares.count > 0;
}

static void free_counter(counter_t *counter)
{
    cake__shares_free(counter->call->plan->alloc, &counter->shares);
}

static void put_share(counter_t *counter, const cake__share_t *share)
{
    cake__plan_t *plan = counter->call->plan;
    cake__record_key_t key = counter->prefix;
    cake__buf_t value;
    cake__buf_init(&value, plan->alloc);
    cake__store_be(key.data + key.len, counter->call->run, sizeof(uint64_t));
    key.len += sizeof(uint64_t);
    cake__share_write(share, &value);
    if (value.err != 0)
        plan->err = value.err;
    else
        cake__plan_put(plan, bytes_of(&key), cake__buf_slice(&value), 0);
    cake__buf_free(&value);
}

static cake_hlc_t now_of(const counter_t *counter)
{
    return cake__max_u64(cake_hlc_from_parts(cake__wall_ms(counter->call->plan->store->env), 0), counter->below);
}

/* What others add that this node does not know of counts on top of the new value. */
static void take_all(counter_t *counter)
{
    const cake__setting_t setting = {.at = now_of(counter), .is_deleted = true, .number = ++*counter->call->writes};
    cake__share_t *share = NULL;
    int64_t value;
    (void)cake__shares_value(&counter->shares, counter->below, &value);
    int err = cake__share_set(counter->call->plan->alloc, counter->call->run, &counter->shares, counter->below,
                              &setting, &share);
    if (err == 0)
        put_share(counter, share);
    else
        counter->call->plan->err = err;
    cake__free(counter->call->plan->alloc, share);
}

/* ---- strings ------------------------------------------------------------------------------------------------------*/

static cake_slice_t document_key(cake__resp_call_t *call, cake_slice_t key, uint8_t room[CAKE_KEY_MAX])
{
    if (key.len == 0 || key.len >= CAKE_KEY_MAX) {
        call->plan->err = call->plan->err != 0 ? call->plan->err : CAKE_ETOOBIG;
        return cake__slice("?", 1);
    }
    if (*(const uint8_t *)key.data != CAKE__RECORD_MARK)
        return key;
    room[0] = CAKE__RECORD_MARK;
    memcpy(room + 1, key.data, key.len);
    return cake__slice(room, key.len + 1);
}

void cake__string_get(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out)
{
    uint8_t room[CAKE_KEY_MAX];
    counter_t counter;
    int64_t number = 0, sum;
    *out = (cake__string_t){0};
    out->has_document = cake__plan_get(call->plan, document_key(call, key, room), &out->document);
    out->has_shares = read_counter(call, key, &counter);
    out->is_there = out->has_document;
    if (out->has_document) {
        out->text = out->document.value;
        out->expires_ms = out->document.expires_ms;
    }
    if (!out->has_shares)
        return;
    bool is_number = !out->has_document || cake__resp_integer(out->text, &number);
    if (is_number && cake__shares_value(&counter.shares, counter.below, &out->added) == 0) {
        if (__builtin_add_overflow(number, out->added, &sum))
            sum = out->added > 0 ? INT64_MAX : INT64_MIN;
        out->text = cake__slice(out->number, (size_t)snprintf(out->number, sizeof out->number, "%lld", (long long)sum));
        out->expires_ms = out->has_document ? out->expires_ms : counter.life.ends_ms;
        out->is_there = true;
    }
    free_counter(&counter);
}

void cake__string_set(cake__resp_call_t *call, cake_slice_t key, cake_slice_t value, uint64_t expires_ms)
{
    uint8_t room[CAKE_KEY_MAX];
    counter_t counter;
    cake__plan_put(call->plan, document_key(call, key, room), value, expires_ms);
    if (!read_counter(call, key, &counter))
        return;
    take_all(&counter);
    set_end(call, &counter.life, 0);
    free_counter(&counter);
}

static cake__share_t *own_share(counter_t *counter)
{
    const cake_alloc_t *alloc = counter->call->plan->alloc;
    uint64_t run = counter->call->run;
    cake__share_t *share, **last = cake__shares_find(&counter->shares, run);
    if (last != NULL && !cake__share_is_dropped(*last, counter->below))
        return *last;
    uint64_t seen = counter->below == 0 ? 0 : ++*counter->call->writes;
    if (cake__share_begin(alloc, run, now_of(counter), seen, &share) != 0)
        return NULL;
    if (cake__shares_put(alloc, &counter->shares, share) == 0)
        return share;
    cake__free(alloc, share);
    return NULL;
}

void cake__string_add(cake__resp_call_t *call, cake_slice_t key, int64_t by)
{
    cake__string_t string;
    counter_t counter;
    int64_t number = 0, sum = 0;
    cake__string_get(call, key, &string);
    if (string.is_there && !cake__resp_integer(string.text, &number)) {
        cake__reply_error(&call->reply, "ERR value is not an integer or out of range");
        return;
    }
    if (__builtin_add_overflow(number, by, &sum)) {
        cake__reply_error(&call->reply, "ERR increment or decrement would overflow");
        return;
    }
    (void)read_counter(call, key, &counter);
    cake__share_t *share = own_share(&counter);
    int64_t value;
    if (share == NULL) {
        call->plan->err = CAKE_ENOMEM;
    } else if (cake__shares_add(&counter.shares, counter.below, call->run, by, &value) != 0) {
        cake__reply_error(&call->reply, "ERR increment or decrement would overflow");
    } else {
        if (share->taken.writes > share->part.writes)
            share->part.sum = share->taken.sum;
        share->part.sum += (uint64_t)by;
        share->part.writes = ++*call->writes;
        put_share(&counter, share);
        cake__reply_integer(&call->reply, sum);
    }
    free_counter(&counter);
}

/* ---- fields and members -------------------------------------------------------------------------------------------*/

static bool may_have(const cake__resp_call_t *call, const cake__record_key_t *prefix)
{
    return cake__plan_may_have(call->plan, bytes_of(prefix));
}

static bool make_key(cake__resp_call_t *call, cake__record_key_t *prefix, cake_slice_t name)
{
    if (name.len > CAKE_KEY_MAX - prefix->len) {
        call->plan->err = call->plan->err != 0 ? call->plan->err : CAKE_ETOOBIG;
        return false;
    }
    if (name.len > 0)
        memcpy(prefix->data + prefix->len, name.data, name.len);
    prefix->len += name.len;
    return true;
}

bool cake__element_get(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake__found_t *out)
{
    cake__record_key_t record = prefix_of(call, kinds[kind], key), prefix = record;
    if (call->plan->err != 0 || !may_have(call, &prefix) || !make_key(call, &record, name) ||
        !cake__plan_get(call->plan, bytes_of(&record), out))
        return false;
    return out->hlc >= life_of(call, &prefix).below;
}

void cake__element_put(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake_slice_t value, uint64_t expires_ms)
{
    cake__record_key_t record = prefix_of(call, kinds[kind], key);
    if (call->plan->err == 0 && make_key(call, &record, name))
        cake__plan_put(call->plan, bytes_of(&record), value, expires_ms);
}

void cake__element_delete(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name)
{
    cake__record_key_t record = prefix_of(call, kinds[kind], key);
    if (call->plan->err == 0 && make_key(call, &record, name))
        cake__plan_delete(call->plan, bytes_of(&record));
}

typedef struct {
    cake_hlc_t below;
    size_t prefix_len, count;
    cake__found_fn fn;
    void *arg;
} walk_t;

static bool on_element(void *arg, const cake__found_t *found)
{
    walk_t *walk = arg;
    cake__found_t element = *found;
    if (found->hlc < walk->below)
        return true;
    walk->count++;
    element.key = cake__slice((const uint8_t *)found->key.data + walk->prefix_len, found->key.len - walk->prefix_len);
    return walk->fn == NULL || walk->fn(walk->arg, &element);
}

static size_t walk_elements(cake__resp_call_t *call, uint8_t kind, cake_slice_t key, cake__found_fn fn, void *arg)
{
    const cake__record_key_t prefix = prefix_of(call, kind, key);
    if (call->plan->err != 0 || !may_have(call, &prefix))
        return 0;
    walk_t walk = {.below = life_of(call, &prefix).below, .prefix_len = prefix.len, .fn = fn, .arg = arg};
    cake__plan_scan(call->plan, bytes_of(&prefix), fn == NULL, on_element, &walk);
    return walk.count;
}

void cake__elements_walk(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key, cake__found_fn fn, void *arg)
{
    (void)walk_elements(call, kinds[kind], key, fn, arg);
}

size_t cake__elements_count(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key)
{
    return walk_elements(call, kinds[kind], key, NULL, NULL);
}

/* ---- whole keys ---------------------------------------------------------------------------------------------------*/

static bool stop(void *arg, const cake__found_t *found)
{
    (void)arg, (void)found;
    return false;
}

static bool has_elements(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key)
{
    return walk_elements(call, kinds[kind], key, stop, NULL) > 0;
}

cake__key_kind_t cake__key_kind(cake__resp_call_t *call, cake_slice_t key)
{
    cake__string_t string;
    cake__string_get(call, key, &string);
    if (string.is_there)
        return CAKE__KEY_STRING;
    for (cake__key_kind_t kind = CAKE__KEY_HASH; kind <= CAKE__KEY_LIST; kind++) {
        if (has_elements(call, kind, key))
            return kind;
    }
    return CAKE__KEY_NONE;
}

bool cake__key_is(cake__resp_call_t *call, cake_slice_t key, cake__key_kind_t kind)
{
    cake__key_kind_t found = cake__key_kind(call, key);
    if (found == CAKE__KEY_NONE || found == kind)
        return true;
    cake__wrong_type(call);
    return false;
}

/* Everything that it may be, here or elsewhere: its stale value may be on its way. */
bool cake__key_delete(cake__resp_call_t *call, cake_slice_t key)
{
    uint8_t room[CAKE_KEY_MAX];
    counter_t counter;
    bool was_there = cake__key_kind(call, key) != CAKE__KEY_NONE;
    cake__plan_delete(call->plan, document_key(call, key, room));
    if (read_counter(call, key, &counter)) {
        take_all(&counter);
        set_end(call, &counter.life, 0);
        free_counter(&counter);
    }
    for (cake__key_kind_t kind = CAKE__KEY_HASH; kind <= CAKE__KEY_LIST; kind++) {
        const cake__record_key_t prefix = prefix_of(call, kinds[kind], key);
        if (!may_have(call, &prefix) || !has_elements(call, kind, key))
            continue;
        const life_t life = life_of(call, &prefix);
        cake__plan_wipe(call->plan, bytes_of(&prefix));
        set_end(call, &life, 0);
    }
    return was_there;
}

bool cake__key_expires(cake__resp_call_t *call, cake_slice_t key, uint64_t *expires_ms)
{
    cake__string_t string;
    cake__string_get(call, key, &string);
    *expires_ms = string.expires_ms;
    if (string.is_there)
        return true;
    cake__key_kind_t kind = cake__key_kind(call, key);
    if (kind == CAKE__KEY_NONE)
        return false;
    const cake__record_key_t prefix = prefix_of(call, kinds[kind], key);
    *expires_ms = life_of(call, &prefix).ends_ms;
    return true;
}

void cake__key_expire(cake__resp_call_t *call, cake_slice_t key, uint64_t expires_ms)
{
    cake__string_t string;
    cake__string_get(call, key, &string);
    cake__key_kind_t kind = string.is_there ? CAKE__KEY_STRING : cake__key_kind(call, key);
    if (string.has_document)
        cake__plan_extend(call->plan, &string.document, expires_ms);
    if (kind == CAKE__KEY_STRING && !string.has_shares)
        return;
    const cake__record_key_t prefix = prefix_of(call, kind == CAKE__KEY_STRING ? CAKE__RECORD_SHARE : kinds[kind], key);
    const life_t life = life_of(call, &prefix);
    set_end(call, &life, expires_ms);
}

/* ---- all keys -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__resp_call_t *call;
    cake__key_fn fn;
    void *arg;
    uint8_t last[CAKE_KEY_MAX + 1]; /* kind and key of the collection that was told last */
    size_t last_len;
    cake__kinds_t told; /* of those with planned records, which come apart from what the storage has */
} keys_t;

static bool was_told(keys_t *keys, cake_slice_t record)
{
    cake__plan_t *plan = keys->call->plan;
    if (!cake__kinds_have(&plan->planned, record))
        return false;
    if (cake__kinds_have(&keys->told, record))
        return true;
    int err = cake__kinds_add(&keys->told, record);
    plan->err = plan->err != 0 ? plan->err : err;
    return false;
}

static bool on_record(keys_t *keys, const cake__found_t *found)
{
    static const uint8_t records[] = {CAKE__RECORD_SHARE, CAKE__RECORD_FIELD, CAKE__RECORD_MEMBER, CAKE__RECORD_SCORED,
                                      CAKE__RECORD_ITEM};
    uint8_t name[CAKE_KEY_MAX + 1];
    size_t len;
    cake_slice_t rest;
    for (size_t i = 0; i < sizeof records; i++) {
        if (!cake__record_parse(records[i], found->key, name + 1, &len, &rest))
            continue;
        name[0] = records[i];
        if (len + 1 == keys->last_len && memcmp(name, keys->last, keys->last_len) == 0)
            return true;
        memcpy(keys->last, name, len + 1);
        keys->last_len = len + 1;
        if (was_told(keys, found->key))
            return true;
        const cake_slice_t key = cake__slice(name + 1, len);
        cake__key_kind_t kind = (cake__key_kind_t)(CAKE__KEY_STRING + i);
        if (kind == CAKE__KEY_STRING) {
            cake__string_t string; /* one with a document is told with that */
            cake__string_get(keys->call, key, &string);
            return string.has_document || !string.is_there || keys->fn(keys->arg, key, kind);
        }
        return cake__key_kind(keys->call, key) != kind || keys->fn(keys->arg, key, kind);
    }
    return true;
}

static bool on_key(void *arg, const cake__found_t *found)
{
    keys_t *keys = arg;
    const uint8_t *bytes = found->key.data;
    if (bytes[0] != CAKE__RECORD_MARK)
        return keys->fn(keys->arg, found->key, CAKE__KEY_STRING);
    if (found->key.len > 1 && bytes[1] == CAKE__RECORD_MARK)
        return keys->fn(keys->arg, cake__slice(bytes + 1, found->key.len - 1), CAKE__KEY_STRING);
    return on_record(keys, found);
}

void cake__keys_walk(cake__resp_call_t *call, cake__key_fn fn, void *arg)
{
    keys_t keys = {.call = call, .fn = fn, .arg = arg};
    cake__map_init(&keys.told.hashes, call->plan->alloc);
    cake__plan_scan(call->plan, cake__slice(NULL, 0), true, on_key, &keys);
    cake__map_free(&keys.told.hashes);
}
