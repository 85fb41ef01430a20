/* http/watch.c: server-sent events: the changes of a keyspace, and the state of the cluster once a second.
 *
 * The node's loop appends to a watcher's text and resumes its connection; the connection's worker takes the text and
 * suspends the connection when there is none.
 *
 * A watch without a position reports each change. If its client reads too slowly, the text grows to WATCHER_BYTES. The
 * server then reports that events were lost, and closes the stream. The ID of each event is its position. A client that
 * reconnects with an ID receives the changes that it has missed, as fast as it reads them. The position of a keyspace
 * with many shards is long, so such a stream has an ID only with a reset, and once a second.
 *
 * A stream by shard has no IDs, because a browser would resume from the position of only one shard. Each of its events
 * has the position of its shard instead, as the shard's number, a colon and base64. */
#include "server/http/request.h"

#include "common/lines.h"

#include <assert.h>
#include <datacake/shards.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define WATCHER_BYTES (2u << 20) /* of what waits when an event comes, and of one event */
#define FEW_SHARDS    16u        /* Up to this many shards, every event has an ID. */
#define SHARDS_MAX    1024u
#define GREETING      ": datacake\n\n"
#define KEEP_ALIVE_TICKS                                                                                               \
    5u /* seconds without a byte until a comment is sent, which finds out whether the client lives */

typedef struct watcher {
    struct watcher *previous, *next; /* in http->watchers, under its lock */
    http_t *http;
    httpd_connection_t *connection;
    cake_watch_t *watch;                       /* under the lock of the list, too */
    cake_watch_t *source;                      /* the same; constant from the first change on */
    bool is_of_cluster, has_values, is_paced;  /* constant. Paced: each change is asked for, while there is room */
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1]; /* empty: of the cluster */
    bool has_types;                            /* documents whose keys begin with FF belong to them */
    bool has_long_positions;                   /* This member is constant. */

    pthread_mutex_t lock;    /* of all below */
    const cake_user_t *user; /* of http->users; NULL: anybody, or it is ending */
    text_t text;
    size_t text_at; /* sent so far */
    unsigned quiet_ticks;
    uint64_t events;
    bool owes_id;   /* The last event had no ID. */
    bool is_id_due; /* The worker sends the owed ID without an event. */
    bool is_suspended, is_ending;
    bool is_full; /* paced: the next change is asked for when some of the text is read */
} watcher_t;

/* Wakes the reader; to be called without the lock. Whoever clears is_suspended resumes: so it happens once. */
static void wake(watcher_t *watcher)
{
    pthread_mutex_lock(&watcher->lock);
    bool was_suspended = watcher->is_suspended;
    watcher->is_suspended = false;
    pthread_mutex_unlock(&watcher->lock);
    if (was_suspended)
        httpd_resume(watcher->connection);
}

static bool is_half_full(const watcher_t *watcher)
{
    return watcher->text.len - watcher->text_at > WATCHER_BYTES / 2;
}

/* id: NULL, or what the event's line of that name says. Whether there is room for more. */
static bool append_event(watcher_t *watcher, const char *name, const text_t *id, const text_t *data)
{
    pthread_mutex_lock(&watcher->lock);
    size_t waiting = watcher->text.len - watcher->text_at;
    if (!watcher->is_ending && (data->failed || waiting > WATCHER_BYTES)) {
        text_add(&watcher->text, "event: lost\ndata: {\"message\":\"this client reads too slowly\"}\n\n");
        watcher->is_ending = true;
    }
    if (!watcher->is_ending) {
        if (id != NULL && id->len > 0)
            text_printf(&watcher->text, "id: %s\n", id->data);
        text_printf(&watcher->text, "event: %s\ndata: ", name);
        text_append(&watcher->text, data->data, data->len);
        text_add(&watcher->text, "\n\n");
        watcher->is_ending = watcher->text.failed;
        watcher->owes_id = id != NULL && id->len == 0;
        watcher->is_id_due &= watcher->owes_id;
    }
    watcher->events++;
    watcher->quiet_ticks = 0;
    bool is_full = is_half_full(watcher);
    watcher->is_full = is_full;
    pthread_mutex_unlock(&watcher->lock);
    wake(watcher);
    return !is_full;
}

/* On the worker, without the lock: it waits for the loop, which may be in append_event. */
static void ask_for_more(watcher_t *watcher)
{
    if (!watcher->is_paced || !http_enter(watcher->http))
        return;
    cake_watch_grant(watcher->source, 1);
    http_leave(watcher->http);
}

/* Whether the stream ends once its text is read. */
static bool is_last(const watcher_t *watcher)
{
    const http_t *http = watcher->http;
    return watcher->is_ending || atomic_load(&http->is_draining) || atomic_load(&http->is_stopping);
}

static void put_id(const watcher_t *watcher, text_t *id)
{
    cake_position_t position = {0};
    if (cake_watch_position(watcher->source, &position) == 0)
        base64_encode(id, position.data, position.len);
    cake_position_free(&position);
}

/* This function runs on the worker. If an event has overtaken it, the next event carries the ID instead. */
static void send_owed_id(watcher_t *watcher)
{
    text_t id = TEXT_INIT(0);
    pthread_mutex_lock(&watcher->lock);
    const uint64_t events = watcher->events;
    const bool is_due = watcher->is_id_due && !watcher->is_ending;
    pthread_mutex_unlock(&watcher->lock);
    if (!is_due || !http_enter(watcher->http))
        return;
    put_id(watcher, &id);
    http_leave(watcher->http);
    pthread_mutex_lock(&watcher->lock);
    if (watcher->events == events && !watcher->is_ending && id.len > 0 && !id.failed) {
        text_printf(&watcher->text, "id: %s\n\n", id.data);
        watcher->owes_id = watcher->is_id_due = false;
    }
    pthread_mutex_unlock(&watcher->lock);
    text_free(&id);
}

static ssize_t read_watcher(void *arg, char *out, size_t max)
{
    watcher_t *watcher = arg;
    ssize_t taken = 0;
    send_owed_id(watcher);
    pthread_mutex_lock(&watcher->lock);
    size_t waiting = watcher->text.len - watcher->text_at;
    if (waiting > 0) {
        taken = (ssize_t)(waiting < max ? waiting : max);
        memcpy(out, watcher->text.data + watcher->text_at, (size_t)taken);
        watcher->text_at += (size_t)taken;
        atomic_fetch_add(&watcher->http->sent_bytes, (uint64_t)taken);
        if (watcher->text_at == watcher->text.len) {
            text_free(&watcher->text); /* it may have been long, and the next one may be far off */
            watcher->text_at = 0;
        } else if (watcher->text_at > WATCHER_BYTES / 2) {
            memmove(watcher->text.data, watcher->text.data + watcher->text_at, watcher->text.len - watcher->text_at);
            watcher->text.len -= watcher->text_at;
            watcher->text_at = 0;
        }
    } else if (is_last(watcher)) {
        taken = HTTPD_STREAM_ENDS;
    } else {
        watcher->is_suspended = true;
        httpd_suspend(watcher->connection);
    }
    bool has_room_again = watcher->is_full && !is_half_full(watcher);
    watcher->is_full = watcher->is_full && !has_room_again;
    pthread_mutex_unlock(&watcher->lock);
    if (has_room_again)
        ask_for_more(watcher);
    return taken;
}

static void watcher_free(void *arg)
{
    watcher_t *watcher = arg;
    http_t *http = watcher->http;
    atomic_fetch_add(&http->inside, 1); /* also while stopping: the store then waits for this */
    pthread_mutex_lock(&http->lock);
    while (http->ending == watcher) /* until then the loop may tell it of a change */
        pthread_cond_wait(&http->has_ended, &http->lock);
    cake_watch_t *watch = watcher->watch; /* NULL: watch_end_all has stopped it */
    if (watcher->previous != NULL)
        watcher->previous->next = watcher->next;
    else
        http->watchers = watcher->next;
    if (watcher->next != NULL)
        watcher->next->previous = watcher->previous;
    http->watcher_count--;
    pthread_mutex_unlock(&http->lock);
    cake_watch_stop(watch);
    http_leave(http);
    assert(!watcher->is_suspended);
    pthread_mutex_destroy(&watcher->lock);
    text_free(&watcher->text);
    free(watcher);
}

/* With the lock of the list. The stream of a user that is gone, or may not read this any more, ends. */
static void renew_user(watcher_t *watcher)
{
    pthread_mutex_lock(&watcher->lock);
    if (watcher->user != NULL) {
        const cake_user_t *user = cake_users_renew(watcher->http->users, watcher->user);
        cake_access_t kind = watcher->is_of_cluster ? CAKE_ACCESS_STATUS : CAKE_ACCESS_WATCH;
        bool may_go_on =
            user != NULL && cake_user_check(user, kind, watcher->keyspace, cake_slice_str("")) == CAKE_PERMITTED;
        watcher->user = may_go_on ? user : NULL;
        watcher->is_ending |= !may_go_on;
    }
    pthread_mutex_unlock(&watcher->lock);
}

void watch_renew_users(http_t *http)
{
    for (watcher_t *watcher = http->watchers; watcher != NULL; watcher = watcher->next) {
        renew_user(watcher);
        wake(watcher);
    }
}

/* NULL: there are too many, and the request is refused. */
static watcher_t *watcher_new(request_t *request, bool is_of_cluster, bool has_values)
{
    http_t *http = request->http;
    watcher_t *watcher = calloc(1, sizeof(*watcher));
    if (watcher == NULL) {
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
        return NULL;
    }
    watcher->http = http;
    watcher->connection = request->connection;
    watcher->is_of_cluster = is_of_cluster;
    watcher->has_values = has_values;
    watcher->user = request->user;
    memcpy(watcher->keyspace, request->keyspace, sizeof(watcher->keyspace));
    watcher->text = TEXT_INIT(3 * WATCHER_BYTES);
    pthread_mutex_init(&watcher->lock, NULL);
    text_add(&watcher->text, GREETING);
    pthread_mutex_lock(&http->lock);
    bool has_room = http->watcher_count < HTTP_WATCHERS_MAX;
    if (has_room) {
        http->watcher_count++;
        watcher->next = http->watchers;
        if (watcher->next != NULL)
            watcher->next->previous = watcher;
        http->watchers = watcher;
        renew_user(watcher);
    }
    pthread_mutex_unlock(&http->lock);
    if (has_room)
        return watcher;
    request_refuse(request, 503, "busy", "too many watch streams; this node allows at most %u", HTTP_WATCHERS_MAX);
    pthread_mutex_destroy(&watcher->lock);
    text_free(&watcher->text);
    free(watcher);
    return NULL;
}

/* ---- the changes of a keyspace ----------------------------------------------------------------------------------- */

/* typed: NULL, it is a document. */
static void name_it(json_t *body, const cake_change_t *change, const cake_typed_change_t *typed)
{
    static const line_kind_t kinds[] = {
        [CAKE_COUNTER] = LINE_COUNTER, [CAKE_MAP] = LINE_FIELD, [CAKE_SET] = LINE_MEMBER, [CAKE_SORTED] = LINE_SCORED};
    const line_names_t *names = &line_names[typed == NULL ? LINE_DOCUMENT : kinds[typed->kind]];
    const cake_slice_t key = typed == NULL ? change->key : typed->key;
    json_object_set_new(body, names->key, bytes_to_json(key.data, key.len));
    if (typed != NULL && typed->name.len > 0)
        json_object_set_new(body, names->name, bytes_to_json(typed->name.data, typed->name.len));
}

/* event is NULL unless the stream is by shard. */
static json_t *begin_body(const char *keyspace, const cake_shard_event_t *event)
{
    json_t *body = json_pack("{s:s}", "keyspace", keyspace);
    if (event == NULL)
        return body;
    text_t position = TEXT_INIT(0);
    text_printf(&position, "%u:", (unsigned)event->shard);
    base64_encode(&position, event->position.data, event->position.len);
    const bool is_whole =
        !position.failed && json_object_set_new(body, "shard", json_integer(event->shard)) == 0 &&
        (event->position.len == 0 || json_object_set_new(body, "position", json_string(position.data)) == 0);
    text_free(&position);
    if (is_whole)
        return body;
    json_decref(body);
    return NULL;
}

static void write_change(text_t *out, const cake_change_t *change, const cake_shard_event_t *event,
                         const cake_typed_change_t *typed, bool has_value)
{
    char stamp[CAKE_HLC_TEXT_MAX], score[SCORE_TEXT_MAX];
    uint64_t expires_ms = typed != NULL && typed->ends_ms != 0 ? typed->ends_ms : change->expires_ms;
    json_t *body = begin_body(change->keyspace, event);
    if (!change->is_reset) {
        name_it(body, change, typed);
        cake_hlc_format(change->timestamp, stamp, sizeof(stamp));
        json_object_set_new(body, "timestamp", json_string(stamp));
        json_object_set_new(body, "local", json_boolean(change->is_local));
    }
    const cake_slice_t value = typed == NULL ? change->value : typed->value;
    if (has_value && (typed == NULL || typed->kind == CAKE_MAP))
        json_object_set_new(body, "value", bytes_to_json(value.data, value.len));
    else if (has_value && typed->kind == CAKE_SORTED)
        json_object_set_new(body, "score",
                            isinf(typed->score) ? json_string(score_text(typed->score, score))
                                                : json_real(typed->score));
    if (change->is_expired)
        json_object_set_new(body, "expired", json_true());
    if (expires_ms != 0)
        json_object_set_new(body, "expires", json_string(line_time(expires_ms, stamp)));
    text_clear(out);
    text_json(out, body);
    json_decref(body);
}

static bool is_ending(watcher_t *watcher)
{
    pthread_mutex_lock(&watcher->lock);
    bool is = watcher->is_ending;
    pthread_mutex_unlock(&watcher->lock);
    return is;
}

static bool may_see(watcher_t *watcher, cake_slice_t key)
{
    pthread_mutex_lock(&watcher->lock);
    bool may = watcher->user == NULL ||
               cake_user_check(watcher->user, CAKE_ACCESS_READ, watcher->keyspace, key) == CAKE_PERMITTED;
    pthread_mutex_unlock(&watcher->lock);
    return may;
}

static bool is_id_due(watcher_t *watcher)
{
    pthread_mutex_lock(&watcher->lock);
    const bool is_due = watcher->is_id_due;
    pthread_mutex_unlock(&watcher->lock);
    return is_due;
}

/* On the node's loop. */
static void send_change(watcher_t *watcher, const cake_change_t *change, const cake_shard_event_t *event)
{
    if (is_ending(watcher))
        return; /* its client may stay for long; values take time to write */
    text_t data = TEXT_INIT(WATCHER_BYTES), id = TEXT_INIT(0);
    cake_typed_change_t room;
    const cake_typed_change_t *typed = watcher->has_types && cake_types_change(change, &room) ? &room : NULL;
    bool is_silent = typed != NULL && typed->is_silent;
    if (is_silent || (!change->is_reset && !may_see(watcher, typed != NULL ? typed->key : change->key))) {
        if (watcher->is_paced)
            cake_watch_grant(watcher->source, 1);
        return;
    }
    bool is_of_whole = typed != NULL && typed->name.len == 0; /* or a counter: its value has to be read */
    bool is_put = is_of_whole ? !typed->is_cleared : !change->is_delete && !change->is_reset;
    bool has_value = watcher->has_values && is_put && !is_of_whole && (typed == NULL || !typed->is_added) &&
                     change->value.len < WATCHER_BYTES;
    write_change(&data, change, event, typed, has_value);
    if (data.failed && has_value) /* too long with it: it is there to be read */
        write_change(&data, change, event, typed, false);
    if (event == NULL && (!watcher->has_long_positions || change->is_reset || is_id_due(watcher)))
        put_id(watcher, &id);
    const char *name = is_put ? "put" : change->is_reset ? "reset" : "delete";
    if (append_event(watcher, name, event == NULL ? &id : NULL, &data) && watcher->is_paced)
        cake_watch_grant(watcher->source, 1);
    text_free(&data);
    text_free(&id);
}

static void document_changed(void *arg, const cake_change_t *change)
{
    send_change(arg, change, NULL);
}

static void on_shard_event(void *arg, const cake_shard_event_t *event)
{
    static const char *const names[] = {[CAKE_WATCH_RESET] = "reset",
                                        [CAKE_WATCH_GAINED] = "shard_gained",
                                        [CAKE_WATCH_CAUGHT_UP] = "caught_up",
                                        [CAKE_WATCH_PROGRESS] = "progress",
                                        [CAKE_WATCH_LOST] = "shard_lost"};
    watcher_t *watcher = arg;
    if (event->kind == CAKE_WATCH_CHANGE) {
        send_change(watcher, event->change, event);
        return;
    }
    text_t data = TEXT_INIT(0);
    json_t *body = begin_body(watcher->keyspace, event);
    text_json(&data, body);
    json_decref(body);
    if (append_event(watcher, names[event->kind], NULL, &data))
        cake_watch_grant(watcher->source, 1);
    text_free(&data);
}

/* Sends an ID without an event, so that a client can reconnect before it has received a change. Changes that have been
 * reported meanwhile have later IDs. */
static void tell_where_it_begins(watcher_t *watcher)
{
    text_t id = TEXT_INIT(0);
    put_id(watcher, &id);
    pthread_mutex_lock(&watcher->lock);
    if (watcher->events == 0 && id.len > 0)
        text_printf(&watcher->text, "id: %s\n\n", id.data);
    pthread_mutex_unlock(&watcher->lock);
    text_free(&id);
}

/* The id of the last event that the client has had; empty: of none, it wants to begin with all that is there. NULL:
 * neither. Browsers send the header when they connect again, to the URL of the first time. */
static const char *last_event(const request_t *request)
{
    const char *id = httpd_header(request->connection, "Last-Event-ID");
    return id != NULL ? id : request_query(request, "after");
}

static int take_position(const char *id, text_t *position)
{
    size_t len = strlen(id);
    char *plain = malloc(len + 1);
    int err = plain == NULL ? CAKE_ENOMEM : percent_decode(id, len, plain, len, &len);
    if (err == 0)
        err = base64_decode(position, plain, len);
    free(plain);
    return err;
}

/* Decodes a list of positions, which commas separate. The slices point into *bytes. */
static int take_shard_positions(const char *list, text_t *bytes, cake_slice_t positions[SHARDS_MAX], size_t *count)
{
    size_t len = strlen(list);
    char *plain = calloc(len + 1, 1);
    int err = plain == NULL ? CAKE_ENOMEM : percent_decode(list, len, plain, len, &len);
    for (size_t at = 0; err == 0 && at < len; at++) {
        const size_t colon = at + strspn(plain + at, "0123456789"), before = bytes->len;
        if (plain[colon] != ':' || *count == SHARDS_MAX) {
            err = CAKE_EPARSE;
            break;
        }
        at = colon + strcspn(plain + colon, ",");
        err = base64_decode(bytes, plain + colon + 1, at - colon - 1);
        positions[(*count)++] = (cake_slice_t){NULL, bytes->len - before};
    }
    free(plain);
    for (size_t i = 0, at = 0; err == 0 && bytes->len > 0 && i < *count; at += positions[i++].len)
        positions[i].data = bytes->data + at;
    return err == 0 && bytes->failed ? CAKE_ENOMEM : err;
}

/* Makes the opened watch visible to the other threads. */
static void publish_watch(http_t *http, watcher_t *watcher)
{
    pthread_mutex_lock(&http->lock);
    watcher->watch = watcher->source;
    pthread_mutex_unlock(&http->lock);
}

static int open_shard_watch(request_t *request)
{
    watcher_t *watcher = request->own;
    const char *after = request_query(request, "after");
    cake_slice_t positions[SHARDS_MAX];
    text_t bytes = TEXT_INIT(0);
    cake_shard_watch_options_t options = CAKE_SHARD_WATCH_OPTIONS_INIT;
    options.keyspace = request->keyspace;
    options.positions = positions;
    options.credit = 1;
    options.only_local = request_query_flag(request, "local");
    options.only_new = after == NULL;
    watcher->is_paced = true;
    watcher->has_types = cake_types_allowed(request->http->options.store, request->keyspace) != CAKE_ECONFLICT;
    int err = after == NULL ? 0 : take_shard_positions(after, &bytes, positions, &options.position_count);
    if (err == 0)
        err =
            cake_store_watch_shards(request->http->options.store, &options, on_shard_event, watcher, &watcher->source);
    text_free(&bytes);
    publish_watch(request->http, watcher);
    return err;
}

static int open_watch(request_t *request)
{
    watcher_t *watcher = request->own;
    const char *id = last_event(request);
    text_t position = TEXT_INIT(0);
    int err = id == NULL ? 0 : take_position(id, &position);
    watcher->is_paced = id != NULL;
    watcher->has_long_positions = cake_store_shard_count(request->http->options.store, request->keyspace) > FEW_SHARDS;
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    options.keyspace = request->keyspace;
    options.position = (cake_slice_t){position.data, position.len};
    options.only_new = id == NULL;
    options.credit = watcher->is_paced ? 1 : UINT64_MAX / 2;
    watcher->has_types = cake_types_allowed(request->http->options.store, request->keyspace) != CAKE_ECONFLICT;
    if (err == 0)
        err =
            cake_store_watch_from(request->http->options.store, &options, document_changed, watcher, &watcher->source);
    text_free(&position);
    publish_watch(request->http, watcher);
    if (err == 0 && options.only_new)
        tell_where_it_begins(watcher);
    return err;
}

httpd_next_t watch_keyspace(request_t *request)
{
    const bool has_values = request_query_flag(request, "values");
    const bool is_local = request_query_flag(request, "local");
    const bool is_by_shard = request_query_flag(request, "by_shard") || is_local;
    if (request->own == NULL && request->refusal == 0)
        request->own = watcher_new(request, false, has_values);
    watcher_t *watcher = request->own;
    if (watcher == NULL)
        return request_error(request, 0, NULL);
    const int err = request_call(request, BLOCKING_SCAN, is_by_shard ? open_shard_watch : open_watch);
    request->free_own = err == REQUEST_WAITS ? watcher_free : NULL;
    if (err == REQUEST_WAITS)
        return HTTPD_GO_ON;
    if (err == 0 && watcher->is_paced)
        httpd_allow_slow_reader(request->connection);
    if (err == 0)
        return request_stream(request, "text/event-stream", read_watcher, watcher, watcher_free);
    watcher_free(watcher);
    if (err == CAKE_EINVAL || err == CAKE_EPARSE || err == CAKE_EVERSION || err == CAKE_ETOOBIG)
        return request_error(
            request, CAKE_EINVAL,
            "the event ID is not a valid watch position for this keyspace; restart the watch with an empty after=");
    return request_error(request, err, NULL);
}

/* ---- the cluster, for the page ----------------------------------------------------------------------------------- */

static bool make_status(http_t *http, text_t *out)
{
    json_t *status = info_status_json(http);
    text_json(out, status);
    json_decref(status);
    return !out->failed;
}

httpd_next_t watch_cluster(request_t *request)
{
    watcher_t *watcher = watcher_new(request, true, false);
    if (watcher == NULL)
        return request_error(request, 0, NULL);
    text_t status = TEXT_INIT(0);
    if (make_status(request->http, &status))
        append_event(watcher, "status", NULL, &status);
    text_free(&status);
    return request_stream(request, "text/event-stream", read_watcher, watcher, watcher_free);
}

/* A watcher is in the list until its connection is gone, and watcher_free waits for the lock of the list: while it
 * is held here none is freed. Waking with it held is fine: a resume calls nothing of ours. */
void watch_tick(http_t *http)
{
    text_t status = TEXT_INIT(0);
    pthread_mutex_lock(&http->lock);
    bool is_wanted = false;
    for (watcher_t *watcher = http->watchers; watcher != NULL; watcher = watcher->next)
        is_wanted = is_wanted || watcher->is_of_cluster;
    pthread_mutex_unlock(&http->lock);
    bool has_status = is_wanted && make_status(http, &status);

    pthread_mutex_lock(&http->lock);
    for (watcher_t *watcher = http->watchers; watcher != NULL; watcher = watcher->next) {
        if (watcher->is_of_cluster && has_status)
            append_event(watcher, "status", NULL, &status);
        pthread_mutex_lock(&watcher->lock);
        bool is_due = ++watcher->quiet_ticks >= KEEP_ALIVE_TICKS;
        if (is_due) {
            text_add(&watcher->text, ": alive\n\n");
            watcher->quiet_ticks = 0;
        }
        watcher->is_id_due = watcher->owes_id;
        is_due |= watcher->owes_id;
        pthread_mutex_unlock(&watcher->lock);
        if (is_due)
            wake(watcher);
    }
    pthread_mutex_unlock(&http->lock);
    text_free(&status);
}

/* The server is stopping, with nobody inside: after this no change reaches a watcher, and each reader finds that it is
 * over. */
void watch_end_all(http_t *http)
{
    pthread_mutex_lock(&http->lock);
    for (;;) {
        watcher_t *watcher = http->watchers;
        while (watcher != NULL && watcher->watch == NULL)
            watcher = watcher->next;
        if (watcher == NULL)
            break;
        cake_watch_t *watch = watcher->watch;
        watcher->watch = NULL;
        http->ending = watcher;
        pthread_mutex_unlock(&http->lock);
        cake_watch_stop(watch); /* without the lock: it waits for the loop, which may be in append_event */
        pthread_mutex_lock(&http->lock);
        http->ending = NULL;
        pthread_cond_broadcast(&http->has_ended);
    }
    for (watcher_t *watcher = http->watchers; watcher != NULL; watcher = watcher->next)
        wake(watcher);
    pthread_mutex_unlock(&http->lock);
}

void watch_end_streams(http_t *http)
{
    pthread_mutex_lock(&http->lock);
    for (watcher_t *watcher = http->watchers; watcher != NULL; watcher = watcher->next) {
        pthread_mutex_lock(&watcher->lock);
        watcher->is_ending = true;
        pthread_mutex_unlock(&watcher->lock);
        wake(watcher);
    }
    pthread_mutex_unlock(&http->lock);
}
