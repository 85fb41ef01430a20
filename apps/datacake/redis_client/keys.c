#include "redis_client/keys.h"

#include <stdlib.h>

#include "redis_client/redis_types.h"

/* A server runs a batch without interruption, so these limits bound the delay of its other clients. */
#define BATCH_KEYS  500u
#define BATCH_BYTES (4u << 20)

/* A type that this program does not know counts as a string, so that reading its value fails. */
static cake_rdb_type_t type_of_reply(const redisReply *reply)
{
    for (size_t type = 0; redis_types[type].name != NULL; type++) {
        if (reply_is_among(reply, redis_types[type].name))
            return (cake_rdb_type_t)type;
    }
    return CAKE_RDB_STRING;
}

void page_free(key_page_t *page)
{
    freeReplyObject(page->owner);
    free(page->keys);
    *page = (key_page_t){0};
}

bool page_fill(key_page_t *page, redisReply *owner, const redisReply *names, problem_t *problem)
{
    page_free(page);
    page->owner = owner;
    page->keys = calloc(names->elements + 1, sizeof(*page->keys));
    if (page->keys == NULL)
        return problem_no_memory(problem);
    for (; page->count < names->elements; page->count++)
        page->keys[page->count].name = reply_bytes(reply_at(names, page->count));
    return true;
}

bool keys_scan(redis_link_t *link, uint64_t *cursor, cake_slice_t pattern, key_page_t *page)
{
    if (!link_call(link,
                   WORDS(WORD("SCAN"), NUMBER(*cursor), WORD("MATCH"), pattern, WORD("COUNT"), NUMBER(BATCH_KEYS))))
        return false;
    redisReply *reply = link_take_reply(link);
    *cursor = reply_number(reply_at(reply, 0));
    return page_fill(page, reply, reply_at(reply, 1), link->problem);
}

bool page_filter(redis_link_t *link, key_page_t *page, bool must_exist)
{
    size_t kept = 0;
    for (size_t i = 0; i < page->count; i++)
        link_queue(link, WORDS(WORD("EXISTS"), page->keys[i].name));
    for (size_t i = 0; i < page->count; i++) {
        if (!link_expect(link))
            return false;
        if ((link->reply->integer != 0) == must_exist)
            page->keys[kept++] = page->keys[i];
    }
    page->count = kept;
    return true;
}

bool keys_probe(redis_link_t *link, probed_key_t *keys, size_t count, bool wants_sizes)
{
    for (size_t i = 0; i < count; i++) {
        link_queue(link, WORDS(WORD("TYPE"), keys[i].name));
        if (wants_sizes)
            link_queue(link, WORDS(WORD("MEMORY"), WORD("USAGE"), keys[i].name));
    }
    for (size_t i = 0; i < count; i++) {
        if (!link_expect(link))
            return false;
        keys[i].type = type_of_reply(link->reply);
        if (wants_sizes && !link_next(link)) /* A hosted service may forbid MEMORY. */
            return false;
        if (wants_sizes)
            keys[i].bytes = link->reply->type == REDIS_REPLY_INTEGER ? (uint64_t)link->reply->integer : 0;
    }
    return true;
}

size_t page_batch_size(const key_page_t *page)
{
    size_t count = 0;
    for (uint64_t bytes = 0; page->next + count < page->count && count < BATCH_KEYS; count++) {
        bytes += page->keys[page->next + count].bytes;
        if (count > 0 && bytes > BATCH_BYTES)
            break;
    }
    return count;
}

void key_queue_read(redis_link_t *link, const probed_key_t *key, const char *expiry_command, value_form_t form)
{
    const cake_slice_t command = WORD(form == VALUE_DUMP     ? "DUMP"
                                      : form == VALUE_LENGTH ? redis_types[key->type].length_command
                                                             : redis_types[key->type].read_command);
    link_queue(link, WORDS(WORD(expiry_command), key->name));
    if (form == VALUE_ELEMENTS && key->type == CAKE_RDB_LIST)
        link_queue(link, WORDS(command, key->name, WORD("0"), WORD("-1")));
    else if (form == VALUE_ELEMENTS && key->type == CAKE_RDB_ZSET)
        link_queue(link, WORDS(command, key->name, WORD("0"), WORD("-1"), WORD("WITHSCORES")));
    else
        link_queue(link, WORDS(command, key->name));
}

bool keys_execute(redis_link_t *link, size_t count)
{
    link_queue(link, WORDS(WORD("EXEC")));
    return keys_receive(link, count);
}

bool keys_receive(redis_link_t *link, size_t count)
{
    for (size_t i = 0; i < count + 2; i++)
        if (!link_expect(link))
            return false;
    return link->reply->elements == count || link_lost(link, "the reply to EXEC is incomplete");
}

int value_visit(const redisReply *value, cake_rdb_type_t type, cake_rdb_visit_fn visit, void *arg)
{
    if (type == CAKE_RDB_STRING)
        return visit(arg, &(cake_rdb_element_t){.value = reply_bytes(value)});
    const size_t step = type == CAKE_RDB_HASH || type == CAKE_RDB_ZSET ? 2 : 1;
    int err = 0;
    for (size_t i = 0; i < value->elements && err == 0; i += step) {
        const cake_slice_t first = reply_bytes(reply_at(value, i)), second = reply_bytes(reply_at(value, i + 1));
        cake_rdb_element_t element = {.kind = CAKE_RDB_ITEM};
        *(type == CAKE_RDB_LIST ? &element.value : &element.name) = first;
        if (type == CAKE_RDB_HASH)
            element.value = second;
        if (type == CAKE_RDB_ZSET)
            element.score = strtod(second.data, NULL);
        err = visit(arg, &element);
    }
    return err;
}
