#include "resp/acl/replies.h"

#include <stdio.h>

#define STALENESS_TEXT_MAX sizeof "max-staleness=4294967295"
#define HASH_TEXT_LEN      ((size_t)2 * CAKE__ACL_DIGEST_LEN)

static cake_slice_t hash_text(const cake__acl_user_t *user, size_t index, char out[HASH_TEXT_LEN])
{
    const uint8_t *digest = (const uint8_t *)user->passwords.data + index * CAKE__ACL_DIGEST_LEN;
    for (size_t i = 0; i < HASH_TEXT_LEN; i++)
        out[i] = "0123456789abcdef"[i % 2 == 0 ? digest[i / 2] >> 4 : digest[i / 2] & 15];
    return cake__slice(out, HASH_TEXT_LEN);
}

/* Returns NULL for a user whose reads are linearizable. */
static const char *staleness_text(const cake__acl_user_t *user, char out[STALENESS_TEXT_MAX])
{
    (void)snprintf(out, STALENESS_TEXT_MAX, "max-staleness=%u", (unsigned)user->max_staleness_ms);
    return user->max_staleness_ms != 0 ? out : NULL;
}

static void reply_selector(const cake__reply_t *reply, const cake__acl_selector_t *selector)
{
    cake__reply_text(reply, "commands");
    cake__reply_bulk(reply, selector->commands);
    cake__reply_text(reply, "keys");
    cake__reply_bulk(reply, selector->keys);
    cake__reply_text(reply, "channels");
    cake__reply_bulk(reply, selector->channels);
}

void cake__acl_reply_user(const cake__reply_t *reply, const cake__acl_user_t *user)
{
    char staleness[STALENESS_TEXT_MAX];
    const char *const flags[] = {user->is_on ? "on" : "off", user->needs_no_password ? "nopass" : NULL,
                                 staleness_text(user, staleness), user->has_slot_order ? CAKE__SLOT_ORDER_RULE : NULL};
    const size_t password_count = user->passwords.len / CAKE__ACL_DIGEST_LEN;
    cake__reader_t reader = cake__reader(user->permissions.data, user->permissions.len);
    cake__acl_selector_t selector = {0};
    char hash[HASH_TEXT_LEN];
    size_t count = 0;
    cake__reply_map(reply, 6);
    cake__reply_text(reply, "flags");
    cake__reply_set(reply, 1 + (size_t)(flags[1] != NULL) + (flags[2] != NULL) + (flags[3] != NULL));
    for (size_t i = 0; i < CAKE_COUNT_OF(flags); i++) {
        if (flags[i] != NULL)
            cake__reply_text(reply, flags[i]);
    }
    cake__reply_text(reply, "passwords");
    cake__reply_array(reply, password_count);
    for (size_t i = 0; i < password_count; i++)
        cake__reply_bulk(reply, hash_text(user, i, hash));
    (void)cake__acl_next_selector(&reader, &selector);
    reply_selector(reply, &selector);
    for (cake__reader_t ahead = reader; cake__acl_next_selector(&ahead, &selector);)
        count++;
    cake__reply_text(reply, "selectors");
    cake__reply_array(reply, count);
    while (cake__acl_next_selector(&reader, &selector)) {
        cake__reply_map(reply, 3);
        reply_selector(reply, &selector);
    }
}

static void put_rules(cake__buf_t *text, cake_slice_t rules)
{
    cake__put_bytes(text, rules.data, rules.len);
    if (rules.len > 0)
        cake__put_u8(text, ' ');
}

void cake__acl_put_line(cake__buf_t *text, const cake__acl_user_t *user)
{
    cake__reader_t reader = cake__reader(user->permissions.data, user->permissions.len);
    cake__acl_selector_t selector;
    char hash[HASH_TEXT_LEN], staleness[STALENESS_TEXT_MAX];
    cake__put_text(text, "user %.*s %s %s", CAKE__QUOTED(user->name), user->is_on ? "on" : "off",
                   user->needs_no_password ? "nopass " : "");
    if (staleness_text(user, staleness) != NULL)
        put_rules(text, cake__slice_str(staleness));
    if (user->has_slot_order)
        put_rules(text, cake__slice_str(CAKE__SLOT_ORDER_RULE));
    for (size_t i = 0; i < user->passwords.len / CAKE__ACL_DIGEST_LEN; i++) {
        cake__put_u8(text, '#');
        put_rules(text, hash_text(user, i, hash));
    }
    for (bool is_root = true; cake__acl_next_selector(&reader, &selector); is_root = false) {
        cake__put_text(text, "%s", is_root ? "" : " (");
        put_rules(text, selector.keys);
        put_rules(text, selector.channels.len > 0 ? selector.channels : cake__slice_str("resetchannels"));
        cake__put_bytes(text, selector.commands.data, selector.commands.len);
        cake__put_text(text, "%s", is_root ? "" : ")");
    }
}

/* ---- Users of the users file ------------------------------------------------------------------------------------- */

static const char *commands_of(unsigned rights)
{
    if ((rights & CAKE_MAY_ADMIN) != 0)
        return "+@all";
    if ((rights & CAKE_MAY_WRITE) == 0)
        return "+@all -@admin -@write";
    return (rights & CAKE_MAY_READ) != 0 ? "+@all -@admin" : "+@all -@admin -@read";
}

static void put_prefixes(cake__buf_t *permissions, const cake_user_t *user, char sign)
{
    cake__buf_t text = {.alloc = permissions->alloc};
    for (size_t i = 0; i == 0 || cake_user_prefix(user, i).len > 0; i++) {
        cake__put_text(&text, "%s%c", i == 0 ? "" : " ", sign);
        cake__put_bytes(&text, cake_user_prefix(user, i).data, cake_user_prefix(user, i).len);
        cake__put_u8(&text, '*');
    }
    cake__put_string(permissions, cake__buf_slice(&text));
    permissions->err = permissions->err != 0 ? permissions->err : text.err;
    cake__buf_free(&text);
}

cake__acl_user_t cake__acl_describe_file_user(const cake_user_t *user, cake__buf_t *permissions)
{
    cake__put_string(permissions, cake__slice_str(commands_of(cake_user_rights(user))));
    put_prefixes(permissions, user, '~');
    put_prefixes(permissions, user, '&');
    return (cake__acl_user_t){
        .name = cake__slice_str(cake_user_name(user)), .is_on = true, .permissions = cake__buf_slice(permissions)};
}
