/* Checker "redis" (redis.h): each command is answered once, with errors only that the faults explain. What a node keeps
 * in memory of a key (its type, size and order) is what a scan of it gives; the model says whether that may be. */
#include "sim/workloads/redis.h"
#include "sim/waivers.h"
#include "storage/storage.h"

#include <stdio.h>

#define WORDS_MAX (2 * CAKE__REDIS_ADDITIONS)

/* An answer, with all that its arrays have. */
typedef struct {
    cake__answer_t head;
    uint32_t count;
    cake__answer_t words[WORDS_MAX];
} whole_t;

static const char *const type_names[] = {"string", "hash", "set", "zset", "list", "none"};

static void read_whole(cake_slice_t *bytes, whole_t *out)
{
    cake__answer_t word;
    out->count = 0;
    if (!cake__answer_next(bytes, &out->head))
        out->head = (cake__answer_t){0};
    for (int64_t left = out->head.kind == '*' ? out->head.number : 0; left > 0 && cake__answer_next(bytes, &word);
         left--) {
        if (word.kind == '*')
            left += word.number;
        else if (out->count < WORDS_MAX)
            out->words[out->count++] = word;
    }
}

/* `count`: it is none of them. */
static uint32_t index_of(cake_slice_t text, const char *const *names, uint32_t count)
{
    uint32_t at = 0;
    while (at < count && !cake__slice_equal(text, cake__slice_str(names[at])))
        at++;
    return at;
}

static bool is_error(const cake__answer_t *answer, const char *code)
{
    return answer->kind == '-' && cake__slice_has_prefix(answer->text, cake__slice_str(code));
}

static bool ends_with(cake_slice_t text, const char *end)
{
    size_t len = strlen(end);
    return text.len >= len && memcmp((const char *)text.data + text.len - len, end, len) == 0;
}

/* It names the node, unless it is about a drop. */
static bool is_about_version(cake_slice_t text)
{
    return cake__slice_has_prefix(text, cake__slice_str("ERR node ")) || ends_with(text, cake_strerror(CAKE_EVERSION));
}

static void object(const cake__act_t *act, const char *why, cake_slice_t text)
{
    cake__violation(cake__talk_of(act)->node->trial, "redis", "node %u at command %u %s%.*s",
                    cake__talk_of(act)->node->id, (unsigned)act->number, why, (int)text.len,
                    text.len > 0 ? (const char *)text.data : "");
}

/* ---- errors -------------------------------------------------------------------------------------------------------*/

static bool has_gone(const cake__talk_t *talk)
{
    return talk->node->state != CAKE__IS_UP || talk->node->starts != talk->span.starts;
}

/* The sharded keyspace of the Redis port follows those of clients.c and kinds.c. */
static cake__needs_t needs_of(const cake__talk_t *talk)
{
    const cake__trial_t *trial = talk->node->trial;
    cake__needs_t needs = cake__needs_of_store(
        talk->node, talk->span.asked_ns, trial->plan.keyspaces + CAKE__KIND_SPACES, CAKE__ANY_KEY, trial->redis->level);
    needs.client = trial->redis->host;
    return needs;
}

static bool may_be_other_type(const cake__act_t *act)
{
    const cake__history_t *history = &cake__talk_of(act)->node->trial->redis->keys[act->key];
    for (uint32_t i = 0; i < history->count; i++) {
        if (history->acts[i]->verb <= CAKE__VERB_ADD && history->acts[i]->type != act->type)
            return true;
    }
    return false;
}

static bool is_explained(const cake__act_t *act, const cake__answer_t *error)
{
    const cake__trial_t *trial = cake__talk_of(act)->node->trial;
    const cake__plan_t *plan = &trial->plan;
    const cake__needs_t needs = needs_of(cake__talk_of(act));
    bool has_level = trial->redis->level != CAKE_NONE;
    if (act->span->is_final)
        return false;
    if (act->span->is_forwarded &&
        (is_error(error, "UNCERTAIN") || is_error(error, "NOREPLICAS") || is_error(error, "TRYAGAIN")))
        return cake__excuse_store_unavailable(&needs);
    if (is_error(error, "WRONGTYPE"))
        return act->verb <= CAKE__VERB_REMOVE && may_be_other_type(act);
    if (is_error(error, "EXECABORT")) /* there was no memory for its commands */
        return cake__excuse_error(&needs, CAKE__BY_ALLOC);
    if (is_error(error, "OOM"))
        return cake__excuse_error(&needs, CAKE__BY_ALLOC);
    if (is_error(error, "TRYAGAIN")) /* too much is under way, or a repair decides whether the key stays */
        return cake__excuse_error(&needs, CAKE__BY_ALLOC) ||
               ((plan->pending_bytes != 0 || cake__may_lose_writes(trial) || trial->result->joins > 0) &&
                cake__excuse_store_unavailable(&needs));
    if (is_error(error, "MISCONF")) /* A simulated duplicate never opens its Redis port. */
        return cake__excuse_error(&needs, CAKE__BY_CLOCK | CAKE__BY_DISK) ||
               (act->span->is_forwarded && cake__excuse_error(&needs, CAKE__BY_DUPLICATE));
    if (is_error(error, "READONLY"))
        return cake__excuse_error(&needs, CAKE__BY_DUPLICATE);
    if (is_error(error, "UNCERTAIN"))
        return (has_level || has_gone(cake__talk_of(act))) && cake__excuse_store_unavailable(&needs);
    /* The end of the faults sets each clock to the true time. A step back of up to a second has no effect. */
    const bool has_jumped = trial->result->jumps > 0 || (trial->calm_since_ns != 0 && plan->clock_offset_ms > 1000);
    if (ends_with(error->text, cake_strerror(CAKE_ENOTFOUND)) || ends_with(error->text, cake_strerror(CAKE_ECONFLICT)))
        /* After a clock was set back, a node can show an expired key, whose TTL it cannot extend. */
        return cake__waive(trial, "error-on-expired-key", has_jumped);
    if (is_error(error, "ERR"))
        return cake__waive(trial, "error-of-old-version",
                           cake__may_miss_features(trial) && is_about_version(error->text));
    return (is_error(error, "LOADING") || (has_level && is_error(error, "NOREPLICAS"))) &&
           cake__excuse_store_unavailable(&needs);
}

/* A step that a disk has refused may be on other nodes, and its commands run again. */
static void fail(cake__act_t *act, const cake__answer_t *error)
{
    cake__trial_node_t *node = cake__talk_of(act)->node;
    bool is_unsure = is_error(error, "UNCERTAIN") ||
                     cake__world_has_had_fault(node->trial->world, CAKE__FAULT_DISK, act->span->asked_ns);
    is_unsure |= act->span->is_forwarded && act->verb == CAKE__VERB_FLUSH; /* Other shards may have been flushed. */
    act->fate = is_unsure ? CAKE__MAY_BE : CAKE__IS_REFUSED;
    node->trial->redis->failures++;
    cake__note_of(node, CAKE__MARK_NONE, "redis %u fails: %.*s", (unsigned)act->number, (int)error->text.len,
                  (const char *)error->text.data);
    if (!is_explained(act, error))
        object(act, "answers ", error->text);
    if (act->verb == CAKE__VERB_PAGE)
        node->trial->redis->scan.is_asking = false;
}

void cake__check_unanswered(const cake__talk_t *talk)
{
    cake__trial_t *trial = talk->node->trial;
    const cake__needs_t needs = needs_of(talk);
    cake__act_t *const *acts = &trial->redis->acts[talk->first];
    cake__note_of(talk->node, CAKE__MARK_NONE, "redis %u is not %s", (unsigned)talk->first,
                  talk->is_sent ? "answered" : "sent");
    for (uint32_t i = 0; i < talk->count; i++) {
        acts[i]->fate = talk->is_sent ? CAKE__MAY_BE : CAKE__IS_REFUSED;
        trial->redis->scan.is_asking &= acts[i]->verb != CAKE__VERB_PAGE;
    }
    if (talk->span.is_final || !cake__excuse_store_unavailable(&needs))
        object(acts[0], "did not reply", cake__slice(NULL, 0));
}

/* ---- looks --------------------------------------------------------------------------------------------------------*/

static cake__shown_t show_number(int64_t value, uint64_t ends_ms)
{
    const int64_t put = value % CAKE__ACTS_MAX;
    return (cake__shown_t){.exists = true, .put = put, .increments = value - put, .ends_ms = ends_ms};
}

/* Names, or names and values, from this word on. False: one is there twice, or is none of ours. */
static bool read_elements(const whole_t *whole, uint32_t from, bool has_values, cake__shown_t places[CAKE__MODEL_NAMES])
{
    for (uint32_t i = from; i + has_values < whole->count; i += 1 + has_values) {
        uint32_t name = index_of(whole->words[i].text, cake__redis_names, CAKE__MODEL_NAMES);
        if (name == CAKE__MODEL_NAMES || places[name].exists)
            return false;
        places[name] = show_number(has_values ? whole->words[i + 1].number : 0, CAKE__NEVER_MS);
        places[name].put = has_values ? places[name].put : CAKE__ANY_PUT;
    }
    return true;
}

static long long value_of(const cake__shown_t *shown)
{
    return shown->exists ? shown->put + shown->increments : 0;
}

/* A bit for each, and the next one for a key that is none of ours. */
static uint32_t read_keys(const whole_t *whole, uint32_t from)
{
    uint32_t keys = 0;
    for (uint32_t i = from; i < whole->count; i++)
        keys |= 1u << index_of(whole->words[i].text, cake__redis_keys, CAKE__REDIS_KEYS);
    return keys;
}

/* These give what is wrong, or NULL. */
static const char *read_sight(const whole_t *parts, cake__sight_t *out)
{
    out->type = (cake__model_type_t)index_of(parts[CAKE__LOOK_TYPE].head.text, type_names, CAKE__MODEL_NONE);
    const int64_t ends_ms = parts[CAKE__LOOK_ENDS].head.number;
    const bool is_there = out->type != CAKE__MODEL_NONE;
    out->names = (1u << CAKE__MODEL_NAMES) - 1;
    out->ends_ms = ends_ms == -1 ? CAKE__NEVER_MS : ends_ms < 0 ? 0 : (uint64_t)ends_ms;
    if (is_there != (ends_ms != -2))
        return "gave inconsistent replies to TYPE and PEXPIRETIME";
    for (uint32_t type = 0; type < CAKE__MODEL_NONE; type++) {
        if ((parts[CAKE__LOOK_GET + type].head.kind == '-') != (is_there && type != out->type))
            return "returned WRONGTYPE errors that contradict TYPE";
    }
    const whole_t *all = &parts[CAKE__LOOK_GET + out->type % CAKE__MODEL_NONE];
    const bool is_sorted = out->type == CAKE__MODEL_SORTED, is_list = out->type == CAKE__MODEL_LIST;
    if (!read_elements(all, is_list ? all->count : is_sorted, out->type != CAKE__MODEL_SET, out->places))
        return "returned an element twice, or an element that was never written";
    if (all->head.kind == '$' && all->head.number >= 0)
        out->places[0] = show_number(all->head.number, out->ends_ms);
    for (out->item_count = 0; is_list && out->item_count < all->count; out->item_count++)
        out->items[out->item_count] = all->words[out->item_count].number;
    return NULL;
}

static const char *compare_sizes(const whole_t *parts, const cake__sight_t *sight)
{
    static const uint8_t words_each[] = {0, 2, 1, 2, 1};
    if ((parts[CAKE__LOOK_GET].head.kind == '$' && parts[CAKE__LOOK_GET].head.number >= 0) !=
        (sight->type == CAKE__MODEL_STRING))
        return "gave inconsistent replies to TYPE and GET";
    for (uint32_t type = CAKE__MODEL_HASH; type < CAKE__MODEL_NONE; type++) {
        int64_t found = parts[CAKE__LOOK_GET + type].count / words_each[type]; /* without the cursor of ZSCAN */
        if (found != parts[CAKE__LOOK_HLEN + type - CAKE__MODEL_HASH].head.number)
            return "returned a count that does not match the elements";
        if ((found > 0) != (type == sight->type))
            return "returned elements that contradict TYPE";
    }
    return NULL;
}

static const char *compare_order(const whole_t *range, const cake__sight_t *sight)
{
    cake__shown_t scores[CAKE__MODEL_NAMES] = {0};
    if (sight->type != CAKE__MODEL_SORTED)
        return NULL;
    bool is_equal = read_elements(range, 0, true, scores);
    for (uint32_t i = 0; i < CAKE__MODEL_NAMES; i++)
        is_equal &= scores[i].exists == sight->places[i].exists && value_of(&scores[i]) == value_of(&sight->places[i]);
    if (!is_equal)
        return "gave inconsistent replies to ZRANGE and ZSCAN";
    for (uint32_t i = 3; i < range->count; i += 2) {
        if (range->words[i].number < range->words[i - 2].number)
            return "returned scores out of order";
    }
    return NULL;
}

static const char *compare_keys(const whole_t *parts, const cake__act_t *look, const cake__sight_t *sight)
{
    uint32_t keys = read_keys(&parts[CAKE__LOOK_KEYS], 0), count = parts[CAKE__LOOK_KEYS].count;
    if (look->span->is_forwarded)
        return parts[CAKE__LOOK_KEYS].head.number != (sight->type != CAKE__MODEL_NONE)
                   ? "gave inconsistent replies to TYPE and EXISTS"
                   : NULL;
    if (keys >> CAKE__REDIS_KEYS != 0 || (uint32_t)__builtin_popcount(keys) != count)
        return "returned a key twice, or a key that was never written";
    if ((keys >> look->key & 1) != (sight->type != CAKE__MODEL_NONE))
        return "gave inconsistent replies to TYPE and KEYS";
    return parts[CAKE__LOOK_DBSIZE].head.number != count ? "gave inconsistent replies to KEYS and DBSIZE" : NULL;
}

/* Returns the act before this one if both belong to one transaction and have one key, and otherwise NULL. */
static cake__act_t *previous_in_transaction(const cake__act_t *act)
{
    cake__act_t *previous = cake__talk_of(act)->node->trial->redis->acts[act->number - 1];
    return act->is_queued && act->together == 0 && previous->key == act->key ? previous : NULL;
}

/* A look directly after a write shows whether the write has left a TTL in place. */
static void observe_write(const cake__act_t *look, const cake__sight_t *sight)
{
    cake__act_t *write = previous_in_transaction(look);
    if (write != NULL && write->verb <= CAKE__VERB_ADD && write->type == sight->type)
        write->has_kept_ttl = sight->ends_ms != CAKE__NEVER_MS;
}

/* What a disk has just taken is read before the watch tells of it: then memory may be behind for a moment. */
static void read_look(cake__act_t *look, cake_slice_t *bytes)
{
    struct cake__redis *redis = cake__talk_of(look)->node->trial->redis;
    whole_t parts[CAKE__LOOK_PARTS];
    cake__sight_t sight = {0};
    char why[CAKE__WHY_BYTES];
    for (uint32_t i = 0; i < CAKE__LOOK_PARTS; i++)
        read_whole(bytes, &parts[i]);
    const char *wrong = read_sight(parts, &sight);
    wrong = wrong != NULL ? wrong : compare_sizes(parts, &sight);
    wrong = wrong != NULL ? wrong : compare_order(&parts[CAKE__LOOK_ZRANGE], &sight);
    wrong = wrong != NULL ? wrong : compare_keys(parts, look, &sight);
    cake__note_of(cake__talk_of(look)->node, CAKE__MARK_NONE, "redis %u finds %s %lld %lld %lld, %u items, until %lld",
                  (unsigned)look->number, type_names[sight.type], value_of(&sight.places[0]),
                  value_of(&sight.places[1]), value_of(&sight.places[2]), (unsigned)sight.item_count,
                  (long long)sight.ends_ms);
    if (wrong != NULL) {
        if (cake__talk_of(look)->is_calm || look->span->is_final)
            object(look, wrong, cake__slice(NULL, 0));
        return;
    }
    observe_write(look, &sight);
    cake__model_check(&redis->keys[look->key], look, &sight, why);
    if (why[0] != '\0')
        object(look, why, cake__slice(NULL, 0));
    cake__act_t *next = look->number + 1 < redis->count ? redis->acts[look->number + 1] : look;
    if (next->verb == CAKE__VERB_EXPIRE) {
        next->type = sight.type;
        next->has_target = true;
        next->target = sight.places[0];
    }
}

/* ---- answers ------------------------------------------------------------------------------------------------------*/

static void read_page(const cake__act_t *page, const whole_t *whole)
{
    struct cake__redis *redis = cake__talk_of(page)->node->trial->redis;
    const cake_slice_t cursor = whole->words[0].text;
    char why[CAKE__WHY_BYTES];
    snprintf(redis->scan.cursor, sizeof redis->scan.cursor, "%.*s", (int)cursor.len, (const char *)cursor.data);
    redis->scan.told |= read_keys(whole, 1);
    redis->scan.is_asking = false;
    cake__note_of(cake__talk_of(page)->node, CAKE__MARK_NONE, "redis %u finds keys %x", (unsigned)page->number,
                  (unsigned)read_keys(whole, 1));
    if (whole->words[0].number != 0)
        return;
    for (uint32_t key = 0; key < CAKE__REDIS_KEYS; key++) {
        const cake__act_t *stayed =
            (redis->scan.told >> key & 1) != 0 ? NULL : cake__model_stayed(&redis->keys[key], redis->scan.began, page);
        if (stayed == NULL)
            continue;
        snprintf(why, sizeof why, "finished the scan begun by command %u without the key of command %u",
                 (unsigned)redis->scan.began->number, (unsigned)stayed->number);
        object(page, why, cake__slice(NULL, 0));
    }
    redis->scan.began = NULL;
}

/* EXPIRE replies 0 if another node has just deleted the increments of this node. It then still stores the TTL for the
 * concurrent increments that may have survived. */
static void read_unchanged_ttl(cake__act_t *change)
{
    const cake__history_t *history = &cake__talk_of(change)->node->trial->redis->keys[change->key];
    change->fate = CAKE__IS_REFUSED;
    for (uint32_t i = 0; i < history->count && change->ends_ms != 0; i++) {
        const cake__act_t *act = history->acts[i];
        if (act->verb != CAKE__VERB_ADD || (act->span->node_id != change->span->node_id && !act->span->is_forwarded))
            continue;
        change->type = change->fate == CAKE__IS_REFUSED || change->type == act->type ? act->type : CAKE__MODEL_NONE;
        change->fate = CAKE__MAY_BE;
    }
}

static void read_act(cake__act_t *act, cake_slice_t *bytes)
{
    whole_t whole;
    if (act->verb == CAKE__VERB_LOOK) {
        read_look(act, bytes);
        return;
    }
    read_whole(bytes, &whole);
    const cake__act_t *previous = previous_in_transaction(act);
    act->fate = CAKE__IS_DONE;
    act->has_found_no_key = act->verb <= CAKE__VERB_ADD && previous != NULL && previous->verb == CAKE__VERB_DEL &&
                            cake__talk_of(act)->is_calm;
    if (act->verb == CAKE__VERB_EXPIRE && whole.head.number == 0)
        read_unchanged_ttl(act);
    if (whole.head.kind == '-')
        fail(act, &whole.head);
    else if ((act->verb == CAKE__VERB_PAGE) != (whole.count > 0))
        object(act, "returned the reply of another command: ", whole.head.text);
    else if (act->verb == CAKE__VERB_PAGE)
        read_page(act, &whole);
    else
        cake__note_of(cake__talk_of(act)->node, CAKE__MARK_NONE, "redis %u gets the reply %.*s", (unsigned)act->number,
                      (int)whole.head.text.len, (const char *)whole.head.text.data);
}

/* The answers before those of its acts. False: it has failed. */
static bool read_transaction(cake__act_t *const *acts, cake_slice_t *bytes)
{
    cake__answer_t answer = {0}, error = {0};
    int64_t commands = 0;
    for (uint32_t i = 0; i < acts[0]->together; i++)
        commands += acts[i]->verb == CAKE__VERB_LOOK ? CAKE__LOOK_PARTS : 1;
    for (int64_t i = 0; i < commands + 2 && cake__answer_next(bytes, &answer); i++) {
        error = error.kind == 0 && answer.kind == '-' ? answer : error;
        if (i <= commands && answer.kind != '-' &&
            !cake__slice_equal(answer.text, cake__slice_str(i == 0 ? "OK" : "QUEUED")))
            object(acts[0], "gave an unexpected reply inside MULTI: ", answer.text);
    }
    if (answer.kind == '*' && answer.number == commands && error.kind == 0)
        return true;
    if (answer.kind != '-')
        object(acts[0], "gave an unexpected reply to EXEC: ", answer.text);
    for (uint32_t i = 0; i < acts[0]->together && error.kind != 0; i++)
        fail(acts[i], &error);
    return false;
}

void cake__check_answers(cake__talk_t *talk)
{
    cake__trial_t *trial = talk->node->trial;
    cake__act_t *const *acts = &trial->redis->acts[talk->first];
    cake_slice_t bytes = cake__buf_slice(&talk->in);
    const uint64_t failures = trial->redis->failures;
    talk->hash = cake__hash_bytes(bytes.data, bytes.len);
    for (uint32_t i = 0; i < talk->count && !cake__has_failed(trial);) {
        if (acts[i]->together > 0 && !read_transaction(&acts[i], &bytes))
            i += acts[i]->together;
        else
            read_act(acts[i++], &bytes);
    }
    trial->successes += talk->count - (trial->redis->failures - failures);
    if (bytes.len > 0)
        object(acts[0], "sent more replies than there were commands", cake__slice(NULL, 0));
}
