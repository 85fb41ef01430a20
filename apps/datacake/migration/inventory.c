#include "migration/inventory.h"

static bool has_strong_keys(const target_t *target, unsigned db)
{
    const db_mode_t mode = target_mode(target, db);
    return mode == DB_STRONG || (target->has_strong_prefixes && (mode == DB_DATA || mode == DB_CACHE));
}

/* The node also lists the names of deleted and expired registers, which the page must not have. */
static bool list_strong_keys(target_t *target, inventory_position_t *position, key_page_t *page)
{
    redis_link_t *link = &target->link;
    link_queue(link, WORDS(WORD("CLIENT"), WORD("STRONG-KEYS"), (cake_slice_t){position->after, position->after_len}));
    if (!link_next(link))
        return false;
    if (link->reply->type == REDIS_REPLY_ERROR) {
        if (!reply_has_code(link->reply, "NOPERM") && strstr(link->reply->str, "unknown subcommand") == NULL)
            return link_refused(link, link->reply);
        target->hides_strong_keys = position->is_at_end = true;
        return true;
    }
    const cake_slice_t next = reply_bytes(reply_at(link->reply, 0));
    if (next.len > sizeof position->after)
        return link_lost(link, "the position in the strong keys is too long");
    if (next.len > 0)
        memcpy(position->after, next.data, next.len);
    position->after_len = next.len;
    position->is_at_end = next.len == 0;
    redisReply *reply = link_take_reply(link);
    return page_fill(page, reply, reply_at(reply, 1), link->problem) && page_filter(link, page, true);
}

bool inventory_next(target_t *target, unsigned db, inventory_position_t *position, key_page_t *page)
{
    page_free(page);
    if (!target_select(target, db))
        return false;
    if (position->has_scanned || !target_can_list(target, db))
        return list_strong_keys(target, position, page);
    if (!keys_scan(&target->link, &position->cursor, WORD("*"), page))
        return false;
    position->has_scanned = position->cursor == 0;
    position->is_at_end = position->has_scanned && !has_strong_keys(target, db);
    return true;
}

/* Counts the strong keys, and optionally deletes them. */
static bool visit_strong_keys(target_t *target, unsigned db, bool deletes, uint64_t *count)
{
    inventory_position_t position = {.has_scanned = true, .is_at_end = !has_strong_keys(target, db)};
    key_page_t page = {0};
    bool is_ok = true;
    while (is_ok && !position.is_at_end) {
        is_ok = inventory_next(target, db, &position, &page);
        *count += page.count;
        for (size_t i = 0; is_ok && deletes && i < page.count; i++)
            is_ok = target_write(target, db, WORDS(WORD("DEL"), page.keys[i].name));
    }
    page_free(&page);
    return is_ok;
}

bool inventory_count(target_t *target, unsigned db, uint64_t *count)
{
    return (!target_can_list(target, db) || target_count_keys(target, db, count)) &&
           visit_strong_keys(target, db, false, count);
}

bool inventory_flush(target_t *target, unsigned db)
{
    return (!target_can_list(target, db) || target_flush(target, db)) &&
           visit_strong_keys(target, db, true, &(uint64_t){0});
}
