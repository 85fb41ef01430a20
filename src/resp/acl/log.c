#include "resp/acl/log.h"

/* As in Redis, a denial counts as a repetition if one of the newest entries describes it and is this recent. */
#define REPEAT_ENTRIES 10u
#define REPEAT_MS      60000u

typedef struct cake__acl_entry {
    cake__acl_denial_t denial;
    uint64_t id;
    uint64_t count;
    uint64_t created_ms;
    uint64_t updated_ms;
    char text[]; /* The slices of the denial point into this array. */
} entry_t;

static cake_slice_t copy_text(char **to, cake_slice_t text, size_t len)
{
    const cake_slice_t copy = cake__slice(*to, len);
    if (len > 0)
        memcpy(*to, text.data, len);
    *to += len;
    return copy;
}

static entry_t *entry_new(const cake_alloc_t *alloc, const cake__acl_denial_t *denial, uint64_t now_ms)
{
    const size_t object_len = (size_t)cake__min_u64(denial->object.len, CAKE__ACL_LOG_TEXT);
    const size_t user_len = (size_t)cake__min_u64(denial->user.len, CAKE__ACL_LOG_TEXT);
    entry_t *entry = cake__malloc(alloc, sizeof *entry + object_len + user_len + denial->client.len);
    if (entry == NULL)
        return NULL;
    *entry = (entry_t){.denial = *denial, .count = 1, .created_ms = now_ms, .updated_ms = now_ms};
    char *to = entry->text;
    entry->denial.object = copy_text(&to, denial->object, object_len);
    entry->denial.user = copy_text(&to, denial->user, user_len);
    entry->denial.client = copy_text(&to, denial->client, denial->client.len);
    return entry;
}

static bool repeats(const entry_t *entry, const entry_t *old)
{
    return entry->denial.reason == old->denial.reason && entry->denial.context == old->denial.context &&
           entry->updated_ms <= old->updated_ms + REPEAT_MS &&
           cake__slice_equal(entry->denial.object, old->denial.object) &&
           cake__slice_equal(entry->denial.user, old->denial.user);
}

void cake__acl_log_add(cake__acl_log_t *log, const cake_alloc_t *alloc, const cake__acl_denial_t *denial,
                       uint64_t now_ms)
{
    entry_t *entry = entry_new(alloc, denial, now_ms);
    const size_t recent = (size_t)cake__min_u64(log->count, REPEAT_ENTRIES);
    size_t at = 0;
    if (entry == NULL)
        return;
    while (at < recent && !repeats(entry, log->entries[at]))
        at++;
    if (at < recent) {
        entry->id = log->entries[at]->id;
        entry->count += log->entries[at]->count;
        entry->created_ms = log->entries[at]->created_ms;
    } else {
        entry->id = log->next_id++;
        if (log->count < CAKE__ACL_LOG_ENTRIES)
            log->entries[log->count++] = NULL;
        at = log->count - 1;
    }
    cake__free(alloc, log->entries[at]);
    for (; at > 0; at--)
        log->entries[at] = log->entries[at - 1];
    log->entries[0] = entry;
}

static void reply_entry(const cake__reply_t *reply, const entry_t *entry, uint64_t now_ms)
{
    static const char *const reasons[] = {[CAKE__ACL_DENIED_COMMAND] = "command",
                                          [CAKE__ACL_DENIED_KEY] = "key",
                                          [CAKE__ACL_DENIED_CHANNEL] = "channel",
                                          [CAKE__ACL_DENIED_LOGIN] = "auth"};
    static const char *const contexts[] = {"toplevel", "multi", "lua"};
    cake__reply_map(reply, 10);
    cake__reply_field(reply, "count", (int64_t)entry->count);
    cake__reply_pair(reply, "reason", reasons[entry->denial.reason]);
    cake__reply_pair(reply, "context", contexts[entry->denial.context]);
    cake__reply_text(reply, "object");
    cake__reply_bulk(reply, entry->denial.object);
    cake__reply_text(reply, "username");
    cake__reply_bulk(reply, entry->denial.user);
    cake__reply_text(reply, "age-seconds");
    cake__reply_double(reply, (double)(now_ms - cake__min_u64(now_ms, entry->updated_ms)) / 1000);
    cake__reply_text(reply, "client-info");
    cake__reply_bulk(reply, entry->denial.client);
    cake__reply_field(reply, "entry-id", (int64_t)entry->id);
    cake__reply_field(reply, "timestamp-created", (int64_t)entry->created_ms);
    cake__reply_field(reply, "timestamp-last-updated", (int64_t)entry->updated_ms);
}

void cake__acl_log_reply(const cake__acl_log_t *log, const cake__reply_t *reply, uint64_t count, uint64_t now_ms)
{
    count = cake__min_u64(count, log->count);
    cake__reply_array(reply, (size_t)count);
    for (size_t i = 0; i < count; i++)
        reply_entry(reply, log->entries[i], now_ms);
}

void cake__acl_log_clear(cake__acl_log_t *log, const cake_alloc_t *alloc)
{
    while (log->count > 0)
        cake__free(alloc, log->entries[--log->count]);
}
