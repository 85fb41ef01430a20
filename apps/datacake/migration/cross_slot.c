#include "migration/cross_slot.h"

#include "migration/loader.h"

/* These lists have the writes that Redis logs with keys in several slots, and that a sharded database rejects. */
#define TWO_KEYS     "SMOVE LMOVE RPOPLPUSH ZRANGESTORE GEOSEARCHSTORE"
#define ONLY_KEYS    "SUNIONSTORE SINTERSTORE SDIFFSTORE PFMERGE PFCOUNT"
#define COUNTED_KEYS "ZUNIONSTORE ZINTERSTORE ZDIFFSTORE"
#define STORE_OPTION "SORT GEORADIUS GEORADIUSBYMEMBER"

typedef struct relocation {
    target_t *target;
    unsigned db, slot;
    resp_words_t command;
    text_t name; /* The temporary name begins with prefix_len bytes that all keys share. */
    size_t prefix_len;
} relocation_t;

bool cross_slot_probe(target_t *target, unsigned db, bool *is_sharded)
{
    redis_link_t *link = &target->link;
    if (!target_select(target, db))
        return false;
    link_queue(link, WORDS(WORD("SDIFF"), WORD("a"), WORD("b"))); /* The two keys are in different slots. */
    if (!link_next(link))
        return false;
    *is_sharded = reply_has_code(link->reply, "CROSSSLOT");
    return true;
}

static bool is_key(resp_words_t command, size_t index)
{
    const cake_slice_t name = command.words[0];
    int64_t count = 0;
    if (word_is_among(name, TWO_KEYS))
        return index <= 2;
    if (word_is_among(name, COUNTED_KEYS))
        return index == 1 || (index >= 3 && read_integer(command.words[2].data, command.words[2].len, &count) &&
                              (int64_t)index - 3 < count);
    if (word_is_among(name, STORE_OPTION)) /* The options of the geospatial commands begin after the unit. */
        return index == 1 || (index > (word_is_among(name, "SORT") ? 2 : 5) &&
                              word_is_among(command.words[index - 1], "STORE STOREDIST"));
    return word_is_among(name, "BITOP") ? index >= 2 : word_is_among(name, ONLY_KEYS);
}

static bool must_move(const relocation_t *relocation, size_t index)
{
    return index > 0 && is_key(relocation->command, index) &&
           cake_redis_slot(relocation->command.words[index]) != relocation->slot;
}

/* The result is valid until the next call. */
static cake_slice_t temporary_name(relocation_t *relocation, size_t index)
{
    const cake_slice_t key = relocation->command.words[index];
    relocation->name.len = relocation->prefix_len;
    text_append(&relocation->name, key.data, key.len);
    return (cake_slice_t){relocation->name.data, relocation->name.len};
}

/* A key may be missing before or after the command, and may occur twice among the arguments. */
static bool on_renamed(void *arg, target_reply_t *answered)
{
    target_t *target = arg;
    const redisReply *reply = answered->reply;
    if (reply->type == REDIS_REPLY_INTEGER && reply->integer == 0)
        return problem_set(target->problem, PROBLEM_FATAL,
                           "the key %s of database %u has a name that the import needs; delete that key in Redis",
                           QUOTED(reply_bytes(reply_at(target_reply_command(answered), 2))), answered->db);
    return (reply_has_code(reply, "ERR") && strstr(reply_text(reply), "no such key") != NULL) ||
           target_require_success(target, answered);
}

static bool rename_keys(relocation_t *relocation, bool is_return)
{
    for (size_t i = 1; i < relocation->command.count; i++) {
        if (!must_move(relocation, i))
            continue;
        const cake_slice_t key = relocation->command.words[i], temporary = temporary_name(relocation, i);
        if (relocation->name.failed)
            return problem_no_memory(relocation->target->problem);
        if (!target_send(relocation->target, relocation->db,
                         is_return ? WORDS(WORD("RENAME"), temporary, key) : WORDS(WORD("RENAMENX"), key, temporary),
                         on_renamed, relocation->target))
            return false;
    }
    return true;
}

static bool send_in_slot(relocation_t *relocation, target_reply_fn on_reply)
{
    text_t *out = target_begin(relocation->target, relocation->db);
    if (out == NULL)
        return false;
    resp_add_header(out, relocation->command.count);
    for (size_t i = 0; i < relocation->command.count; i++)
        resp_add_word(out, must_move(relocation, i) ? temporary_name(relocation, i) : relocation->command.words[i]);
    out->failed |= relocation->name.failed;
    return target_end(relocation->target, on_reply, relocation->target);
}

/* Runs a command that removes an element, and leaves its reply in the link. */
static bool take_element(target_t *target, unsigned db, resp_words_t command)
{
    return target_select(target, db) && link_call(&target->link, command);
}

static bool move_member(target_t *target, unsigned db, const cake_slice_t *words, target_reply_fn on_reply)
{
    return take_element(target, db, WORDS(WORD("SREM"), words[1], words[3])) &&
           (target->link.reply->integer == 0 ||
            target_send(target, db, WORDS(WORD("SADD"), words[2], words[3]), on_reply, target));
}

static bool move_item(target_t *target, unsigned db, resp_words_t command, target_reply_fn on_reply)
{
    const cake_slice_t *words = command.words;
    const bool is_from_left = command.count == 5 && word_is_among(words[3], "LEFT");
    const bool is_to_left = command.count != 5 || word_is_among(words[4], "LEFT");
    if (!take_element(target, db, WORDS(WORD(is_from_left ? "LPOP" : "RPOP"), words[1])))
        return false;
    redisReply *item = link_take_reply(&target->link);
    const bool is_sent =
        item->type == REDIS_REPLY_NIL ||
        target_send(target, db, WORDS(WORD(is_to_left ? "LPUSH" : "RPUSH"), words[2], reply_bytes(item)), on_reply,
                    target);
    freeReplyObject(item);
    return is_sent;
}

bool cross_slot_send(target_t *target, unsigned db, resp_words_t command, target_reply_fn on_reply)
{
    relocation_t relocation = {target, db, .command = command};
    const size_t first = word_is_among(command.words[0], "BITOP") ? 2 : 1;
    bool is_across = false;
    if (first < command.count && is_key(command, first)) {
        relocation.slot = cake_redis_slot(command.words[first]);
        for (size_t i = first + 1; i < command.count; i++)
            is_across |= must_move(&relocation, i);
    }
    if (!is_across)
        return target_send(target, db, command, on_reply, target);
    if (word_is_among(command.words[0], "SMOVE") && command.count == 4)
        return move_member(target, db, command.words, on_reply);
    if (word_is_among(command.words[0], command.count == 3 ? "RPOPLPUSH" : command.count == 5 ? "LMOVE" : ""))
        return move_item(target, db, command, on_reply);
    loader_add_temporary_prefix(&relocation.name, relocation.slot);
    relocation.prefix_len = relocation.name.len;
    const bool is_sent =
        rename_keys(&relocation, false) && send_in_slot(&relocation, on_reply) && rename_keys(&relocation, true);
    text_free(&relocation.name);
    return is_sent && target_drain(target); /* A queue of large copies would outlast the lease of the import clock. */
}
