#include "resp/session/tracking.h"

#include "resp/session/rights.h"
#include "storage/storage.h"
#include "resp/session/changes.h"

#define NO_NAME       cake__slice("", 0)
#define POSTPONED_MAX (64u << 10) /* Beyond this many postponed bytes, invalidations do not wait. */
#define PREFIXES_MAX  1024u       /* A session tracks at most this many prefixes. */

bool cake__tracking_applies(const cake__tracking_t *tracking, bool has_caching_flag)
{
    return tracking->is_on && (tracking->opts_in ? has_caching_flag : !tracking->opts_out || !has_caching_flag);
}

bool cake__will_cache(const cake__session_t *session)
{
    return cake__tracking_applies(&session->tracking, session->state.has_caching_flag);
}

void cake__track(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const bool may_cache = (session->state.is_in_multi && session->state.multi.changes_tracking) ||
                           (!session->tracking.is_broadcast && cake__will_cache(session));
    if (!may_cache || !cake__only_reads(call->command))
        return;
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;)
        if (cake__interest_add(session, CAKE__CACHED, call->argv[at], 0) == NULL)
            cake__txn_fail(call->txn, CAKE_ENOMEM);
}

static void set_options(cake__session_t *session, cake__tracking_t options)
{
    if (session->tracking.route != 0)
        session->context->host->close_route(session);
    session->tracking = options;
}

void cake__tracking_end(cake__session_t *session)
{
    set_options(session, (cake__tracking_t){0});
    session->state.has_caching_flag = false;
    cake__interests_end(session, CAKE__CACHED);
    cake__interests_end(session, CAKE__PREFIX);
    cake__interests_end(session, CAKE__TRACKER);
}

/* ---- Invalidation ------------------------------------------------------------------------------------------------ */

cake__topic_t *cake__trackers(cake__resp_context_t *context)
{
    return cake__topic_find(&context->interests, CAKE__TRACKER, NO_NAME);
}

void cake__tracking_report_broken(cake__session_t *session)
{
    const cake__reply_t push = cake__reply_to(session);
    session->tracking.is_broken = true;
    if (push.version < 3 || session->is_closing)
        return;
    cake__reply_push(&push, 2);
    cake__reply_text(&push, "tracking-redir-broken");
    cake__reply_integer(&push, (int64_t)session->tracking.redirect);
    cake__session_pushed(session);
}

void cake__tracking_push(cake__session_t *target, cake_slice_t keys)
{
    const cake__reply_t push = cake__reply_to(target);
    if (target->is_closing || (push.version < 3 && cake__subscriptions(target) == 0))
        return;
    cake__reply_push(&push, push.version < 3 ? 3 : 2);
    if (push.version < 3)
        cake__reply_text(&push, "message");
    cake__reply_text(&push, push.version < 3 ? CAKE__INVALIDATIONS : "invalidate");
    if (keys.len == 0)
        cake__reply_null(&push);
    else
        cake__put_bytes(push.out, keys.data, keys.len);
    cake__session_pushed(target);
}

/* Each shard reports FLUSHDB separately, but the client gets one invalidation, which covers all earlier ones. */
static void postpone(cake__buf_t *postponed, cake_slice_t keys)
{
    if (keys.len == 0)
        cake__buf_free(postponed);
    cake__put_string(postponed, keys);
}

void cake__tracking_push_postponed(cake__session_t *session, cake__buf_t *postponed)
{
    const bool is_wanted = session->tracking.is_on && session->protocol > 2;
    cake__reader_t reader = cake__reader(postponed->data, postponed->err == 0 ? postponed->len : 0);
    while (is_wanted && cake__reader_left(&reader) > 0)
        cake__tracking_push(session, cake__get_string(&reader, SIZE_MAX));
    if (is_wanted && postponed->err != 0)
        cake__tracking_push(session, cake__slice(NULL, 0));
    cake__buf_free(postponed);
}

/* If there was no memory for the keys, all keys are invalidated. */
static void send_invalidation(cake__session_t *session, const cake__buf_t *array)
{
    const cake_slice_t keys = cake__slice(array->data, array->err == 0 ? array->len : 0);
    const uint64_t id = session->tracking.redirect;
    cake__session_t *target = id == 0 ? session : cake__map_get_u64(&session->context->by_id, id);
    cake__buf_t *postponed = session->tracking.postponed;
    session->tracking.sent++;
    if (session->tracking.route != 0)
        session->context->host->send_on_route(session, keys);
    else if (id != 0 && (target == NULL || target->is_closing))
        cake__tracking_report_broken(session);
    else if (id == 0 && postponed != NULL && postponed->len + keys.len <= POSTPONED_MAX)
        postpone(postponed, keys);
    else if (session->tracking.is_on && (id != 0 || session->protocol > 2))
        cake__tracking_push(target, keys);
}

static cake__buf_t encode_key(const cake__session_t *session, cake_slice_t key)
{
    cake__buf_t keys = {.alloc = session->context->alloc};
    const cake__reply_t encoder = {.out = &keys, .version = 2};
    cake__reply_array(&encoder, 1);
    cake__reply_bulk(&encoder, key);
    return keys;
}

void cake__tracking_invalidate(cake__session_t *session, cake_slice_t key)
{
    cake__buf_t keys = encode_key(session, key);
    send_invalidation(session, &keys);
    cake__buf_free(&keys);
}

static void invalidate_topic(cake__topic_t *topic, const cake__session_t *author, uint64_t number)
{
    cake__buf_t keys = encode_key(cake__interest_of_topic(topic->interests.next)->session, topic->name);
    for (size_t left = topic->count; left > 0; left--) {
        cake__interest_t *interest = cake__interest_of_topic(topic->interests.next);
        cake__session_t *session = interest->session;
        bool is_own = author != NULL && session == author && author->tracking.is_noloop;
        const bool has_seen_change = number != 0 && number <= interest->version;
        /* The session may have read the key again after its own write, in the same step. */
        if (is_own || has_seen_change) {
            cake__list_remove(&interest->of_topic);
            cake__list_push_back(&topic->interests, &interest->of_topic);
        } else {
            send_invalidation(session, &keys);
            cake__interest_end(interest);
        }
    }
    cake__buf_free(&keys);
}

void cake__invalidate(cake__resp_context_t *context, cake_slice_t key, const cake__session_t *author, uint64_t number)
{
    cake__topic_t *topic = cake__topic_find(&context->interests, CAKE__CACHED, key);
    if (topic != NULL)
        invalidate_topic(topic, author, number);
}

void cake__tracking_trim(cake__resp_context_t *context)
{
    while (context->interests.by_name[CAKE__CACHED].count > (uint64_t)context->cached_max)
        invalidate_topic(cake__topic_at(context->interests.topics[CAKE__CACHED].next), NULL, 0);
}

/* Returns the number of changed keys with the prefix, and also writes them unless `push` is NULL. */
static size_t put_changed(const cake__interest_t *prefix, cake_slice_t changes, const cake__reply_t *push)
{
    const cake__session_t *session = prefix->session;
    cake__reader_t reader = cake__reader(changes.data, changes.len);
    cake_slice_t last = cake__slice(NULL, 0);
    cake__changed_t changed;
    size_t count = 0;
    while (cake__changed_next(&reader, &changed)) {
        bool is_own = changed.author_id == session->id && session->tracking.is_noloop;
        if (is_own || !cake__slice_has_prefix(changed.key, prefix->topic->name) ||
            (count > 0 && cake__slice_equal(changed.key, last)) || !cake__may_read(session, changed.db, changed.key))
            continue;
        last = changed.key;
        count++;
        if (push != NULL)
            cake__reply_bulk(push, changed.key);
    }
    return count;
}

static void invalidate_prefix(const cake__interest_t *prefix, cake_slice_t changes)
{
    size_t count = put_changed(prefix, changes, NULL);
    if (count == 0)
        return;
    cake__buf_t keys = {.alloc = prefix->session->context->alloc};
    const cake__reply_t encoder = {.out = &keys, .version = 2};
    cake__reply_array(&encoder, count);
    (void)put_changed(prefix, changes, &encoder);
    send_invalidation(prefix->session, &keys);
    cake__buf_free(&keys);
}

void cake__invalidate_prefixes(cake__resp_context_t *context, cake_slice_t changes)
{
    CAKE_LIST_FOR_EACH(topic, &context->interests.topics[CAKE__PREFIX])
    {
        CAKE_LIST_FOR_EACH(link, &cake__topic_at(topic)->interests)
        invalidate_prefix(cake__interest_of_topic(link), changes);
    }
}

void cake__tracking_invalidate_all(cake__session_t *session)
{
    send_invalidation(session, &(cake__buf_t){0});
    cake__interests_end(session, CAKE__CACHED);
}

void cake__invalidate_all(cake__resp_context_t *context)
{
    cake__topic_t *trackers = cake__trackers(context);
    if (trackers == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &trackers->interests)
    cake__tracking_invalidate_all(cake__interest_of_topic(link)->session);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* Returns whether the argument is this option, and is followed by a value. */
static bool is_option(const cake__resp_call_t *call, size_t at, const char *name)
{
    return at + 1 < call->argc && cake__arg_is(call->argv[at], name);
}

/* Returns the position of the next prefix after `at`, or 0. The options must be valid. */
static size_t next_prefix(const cake__resp_call_t *call, size_t at)
{
    while (++at < call->argc) {
        if (is_option(call, at, "prefix"))
            return at + 1;
        at += is_option(call, at, "redirect");
    }
    return 0;
}

static bool is_remote(const cake__resp_context_t *context, uint64_t id)
{
    return id != 0 && cake__node_of_client(id) != context->store->node->id;
}

/* Only its own node knows whether a remote target exists. */
static bool may_exist(const cake__resp_context_t *context, int64_t id)
{
    return id > 0 && (is_remote(context, (uint64_t)id) || cake__map_get_u64(&context->by_id, (uint64_t)id) != NULL);
}

static bool read_options(cake__resp_call_t *call, cake__tracking_t *out)
{
    for (size_t i = 3; i < call->argc; i++) {
        const cake_slice_t arg = call->argv[i];
        bool *flag = cake__arg_is(arg, "bcast")    ? &out->is_broadcast
                     : cake__arg_is(arg, "optin")  ? &out->opts_in
                     : cake__arg_is(arg, "optout") ? &out->opts_out
                     : cake__arg_is(arg, "noloop") ? &out->is_noloop
                                                   : NULL;
        int64_t id;
        if (flag != NULL) {
            *flag = true;
        } else if (is_option(call, i, "prefix")) {
            i++;
        } else if (!is_option(call, i, "redirect") || out->redirect != 0) {
            cake__syntax_error(call);
            return false;
        } else if (!cake__resp_integer(call->argv[++i], &id) || !may_exist(cake__session_of(call)->context, id)) {
            cake__reply_error(&call->reply, "ERR " CAKE__NO_TARGET);
            return false;
        } else {
            out->redirect = (uint64_t)id;
        }
    }
    return true;
}

static const char *conflict_of(const cake__resp_call_t *call, const cake__tracking_t *wanted)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__session_t *to = cake__map_get_u64(&session->context->by_id, wanted->redirect);
    const cake__tracking_t *has = &session->tracking;
    if (!wanted->is_broadcast && next_prefix(call, 2) != 0)
        return "PREFIX option requires BCAST mode to be enabled";
    if (wanted->opts_in + wanted->opts_out + wanted->is_broadcast > 1)
        return "only one of BCAST, OPTIN and OPTOUT can be specified";
    if (has->is_on && (has->is_broadcast != wanted->is_broadcast || (has->opts_in && wanted->opts_out) ||
                       (has->opts_out && wanted->opts_in)))
        return "turn tracking off before switching between BCAST, OPTIN and OPTOUT";
    if (session->interests.counts[CAKE__PREFIX] + call->argc / 2 > PREFIXES_MAX)
        return "too many prefixes";
    return to != NULL && strcmp(cake__user_name(to), cake__user_name(session)) != 0 ? CAKE__FOREIGN_TARGET : NULL;
}

static bool overlap(cake__resp_call_t *call, cake_slice_t prefix, cake_slice_t other)
{
    if (prefix.len == other.len || !(cake__slice_has_prefix(prefix, other) || cake__slice_has_prefix(other, prefix)))
        return false;
    cake__reply_error(&call->reply, "ERR Prefix '%.*s' overlaps with prefix '%.*s' of the same client",
                      CAKE__QUOTED(prefix), CAKE__QUOTED(other));
    return true;
}

static bool are_apart(cake__resp_call_t *call)
{
    for (size_t at = 2; (at = next_prefix(call, at)) != 0;) {
        CAKE_LIST_FOR_EACH(link, &cake__session_of(call)->interests.lists[CAKE__PREFIX])
        if (overlap(call, call->argv[at], cake__interest_of_session(link)->topic->name))
            return false;
        for (size_t other = at; (other = next_prefix(call, other)) != 0;)
            if (overlap(call, call->argv[at], call->argv[other]))
                return false;
    }
    return true;
}

static void turn_on(cake__resp_call_t *call, cake__tracking_t *wanted)
{
    cake__session_t *session = cake__session_of(call);
    const char *conflict = conflict_of(call, wanted);
    if (conflict != NULL)
        cake__reply_error(&call->reply, "ERR %s", conflict);
    if (conflict != NULL || !are_apart(call))
        return;
    if (is_remote(session->context, wanted->redirect) &&
        (wanted->route = session->context->host->open_route(call, wanted->redirect)) == 0)
        return;
    bool is_noted = cake__interest_add(session, CAKE__TRACKER, NO_NAME, 0) != NULL;
    for (size_t at = 2; (at = next_prefix(call, at)) != 0;)
        is_noted &= cake__interest_add(session, CAKE__PREFIX, call->argv[at], 0) != NULL;
    if (wanted->is_broadcast && next_prefix(call, 2) == 0)
        is_noted &= cake__interest_add(session, CAKE__PREFIX, NO_NAME, 0) != NULL;
    set_options(session, *wanted);
    session->closes_after_reply |= !is_noted; /* The client could not trust its cache. */
    if (is_noted)
        cake__reply_ok(&call->reply);
    else
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
}

void cake__run_tracking(cake__resp_call_t *call)
{
    cake__tracking_t wanted = {.is_on = cake__arg_is(call->argv[2], "on")};
    if (!read_options(call, &wanted))
        return;
    if (wanted.is_on) {
        turn_on(call, &wanted);
    } else if (cake__arg_is(call->argv[2], "off")) {
        cake__tracking_end(cake__session_of(call));
        cake__reply_ok(&call->reply);
    } else {
        cake__syntax_error(call);
    }
}

void cake__run_caching(cake__resp_call_t *call)
{
    const cake__tracking_t *tracking = &cake__session_of(call)->tracking;
    bool is_yes = cake__arg_is(call->argv[2], "yes");
    if (!tracking->is_on) {
        cake__reply_error(&call->reply, "ERR CLIENT CACHING can be called only when the client is in tracking mode "
                                        "with OPTIN or OPTOUT mode enabled");
    } else if (!is_yes && !cake__arg_is(call->argv[2], "no")) {
        cake__syntax_error(call);
    } else if (is_yes ? !tracking->opts_in : !tracking->opts_out) {
        cake__reply_error(&call->reply, "ERR CLIENT CACHING %s is only valid when tracking is enabled in %s mode.",
                          is_yes ? "YES" : "NO", is_yes ? "OPTIN" : "OPTOUT");
    } else {
        cake__session_of(call)->state.has_caching_flag = true;
        cake__reply_ok(&call->reply);
    }
}

void cake__run_getredir(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, cake__redirect_of(cake__session_of(call)));
}

void cake__run_trackinginfo(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const cake__tracking_t *has = &session->tracking;
    const char *const flags[] = {has->is_on ? "on" : "off",
                                 has->is_broadcast ? "bcast" : NULL,
                                 has->opts_in    ? "optin"
                                 : has->opts_out ? "optout"
                                                 : NULL,
                                 !session->state.has_caching_flag ? NULL
                                 : has->opts_in                   ? "caching-yes"
                                                                  : "caching-no",
                                 has->is_noloop ? "noloop" : NULL,
                                 has->is_broken ? "broken_redirect" : NULL};
    cake__reply_map(&call->reply, 3);
    cake__reply_text(&call->reply, "flags");
    cake__reply_flags(&call->reply, flags, CAKE_COUNT_OF(flags));
    cake__reply_text(&call->reply, "redirect");
    cake__run_getredir(call);
    cake__reply_text(&call->reply, "prefixes");
    cake__reply_array(&call->reply, session->interests.counts[CAKE__PREFIX]);
    CAKE_LIST_FOR_EACH(link, &session->interests.lists[CAKE__PREFIX])
    cake__reply_bulk(&call->reply, cake__interest_of_session(link)->topic->name);
}
