/* glue.c: see glue.h. It is compiled as a part of the module that generate.py makes. */
#include <datacake/datacake.h>
#include <datacake/instance.h>

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#include "glue.h"
#define HAVE_GLUE_H

#define LOG_LINES_MAX 1024u /* that wait for Python; more are dropped */
#define MESSAGE_MAX   512u

/* ---- gates ------------------------------------------------------------------------------------------------------- */

void gate_count(gate_t *gate, int by)
{
    for (; gate != NULL; gate = gate->outer)
        __atomic_add_fetch(&gate->users, by, __ATOMIC_SEQ_CST);
}

bool gate_is_open(gate_t *gate)
{
    for (; gate != NULL; gate = gate->outer)
        if (__atomic_load_n(&gate->is_shut, __ATOMIC_SEQ_CST))
            return false;
    return true;
}

/* It looks before it counts, too: else threads that keep knocking could hold up gate_shut for ever. */
bool gate_enter(gate_t *gate)
{
    if (gate->process != getpid() || !gate_is_open(gate))
        return false;
    gate_count(gate, 1);
    if (gate_is_open(gate))
        return true;
    gate_count(gate, -1);
    return false;
}

bool gate_shut(gate_t *gate)
{
    if (gate->process != getpid() || __atomic_exchange_n(&gate->is_shut, 1, __ATOMIC_SEQ_CST))
        return false;
    while (__atomic_load_n(&gate->users, __ATOMIC_SEQ_CST) > 0)
        usleep(1000);
    return true;
}

bool cancellation_is_requested(void *flag)
{
    return __atomic_load_n((bool *)flag, __ATOMIC_SEQ_CST);
}

/* ---- letters ----------------------------------------------------------------------------------------------------- */

struct mailbox {
    pthread_mutex_t mutex;
    pthread_cond_t changed;
    letter_t *first, **end;
    unsigned log_lines; /* atomic */
    bool is_closed;
};

static letter_t *letter_with_room(mailbox_t *mailbox, uint64_t route, size_t room)
{
    letter_t *letter = malloc(sizeof *letter + room);
    if (letter != NULL)
        *letter = (letter_t){.mailbox = mailbox, .route = route};
    return letter;
}

/* Copies bytes behind those that the letter has. */
static cake_slice_t enclose(letter_t *letter, cake_slice_t bytes)
{
    char *at = (char *)(letter + 1) + letter->key.len + letter->value.len + letter->note.len;
    if (bytes.len > 0)
        memcpy(at, bytes.data, bytes.len);
    return (cake_slice_t){at, bytes.len};
}

static letter_t *letter_of(mailbox_t *mailbox, uint64_t route, cake_slice_t key, cake_slice_t value, cake_slice_t note)
{
    letter_t *letter = letter_with_room(mailbox, route, key.len + value.len + note.len);
    if (letter != NULL) {
        letter->key = enclose(letter, key);
        letter->value = enclose(letter, value);
        letter->note = enclose(letter, note);
    }
    return letter;
}

letter_t *letter_new(mailbox_t *mailbox, uint64_t route)
{
    return letter_with_room(mailbox, route, MESSAGE_MAX);
}

void letter_free(letter_t *letter)
{
    if (letter == NULL)
        return;
    cake_doc_free(letter->doc);
    cake_consistent_result_free(letter->committed);
    free(letter);
}

static void post(letter_t *letter)
{
    mailbox_t *mailbox = letter->mailbox;
    pthread_mutex_lock(&mailbox->mutex);
    *mailbox->end = letter;
    mailbox->end = &letter->next;
    pthread_cond_signal(&mailbox->changed);
    pthread_mutex_unlock(&mailbox->mutex);
}

static void answer(letter_t *letter, int err, const char *message)
{
    letter->err = err;
    if (err != 0 && message != NULL)
        letter->note = enclose(letter, (cake_slice_t){message, strnlen(message, MESSAGE_MAX)});
    post(letter);
}

void on_counted(const cake_result_t *result, int64_t value, void *arg)
{
    letter_t *letter = arg;
    letter->number = value;
    letter->version = result->timestamp;
    letter->doc = result->docs != NULL && result->doc_count > 0 ? result->docs[0] : NULL;
    answer(letter, result->err, result->message);
}

void on_done(const cake_result_t *result, void *letter)
{
    on_counted(result, 0, letter);
}

void on_agreed(const cake_register_result_t *result, void *arg)
{
    letter_t *letter = arg;
    letter->number = result->number;
    letter->version = result->version;
    letter->expires_ms = result->ends_ms;
    letter->doc = result->doc;
    answer(letter, result->err, result->message);
}

void on_committed(int err, cake_consistent_result_t *result, void *arg)
{
    letter_t *letter = arg;
    letter->committed = result;
    if (result == NULL && err == CAKE_ENOTENOUGHNODES)
        answer(letter, err, "the consistent databases have no leader that this node can reach; nothing was written");
    else
        answer(letter, err, result != NULL ? result->message : NULL);
}

void on_replied(int err, cake_slice_t replies, void *arg)
{
    letter_t *spare = arg;
    const cake_slice_t nothing = {0};
    letter_t *letter = err == 0 ? letter_of(spare->mailbox, spare->route, nothing, replies, nothing) : NULL;
    if (letter != NULL) {
        letter_free(spare);
        post(letter);
    } else {
        answer(spare, err != 0 ? err : CAKE_EUNCERTAIN, err != 0 ? NULL : "there is no memory for the reply");
    }
}

void on_log(void *arg, cake_log_level_t level, const char *message)
{
    mailbox_t *mailbox = arg;
    const cake_slice_t none = {NULL, 0};
    if (__atomic_load_n(&mailbox->log_lines, __ATOMIC_RELAXED) >= LOG_LINES_MAX)
        return;
    letter_t *letter = letter_of(mailbox, 0, none, none, cake_slice_str(message));
    if (letter == NULL)
        return;
    __atomic_add_fetch(&mailbox->log_lines, 1, __ATOMIC_RELAXED);
    letter->kind = (int)level;
    post(letter);
}

static int kind_of(const cake_change_t *change)
{
    if (change->is_reset)
        return CHANGE_RESET;
    if (change->is_delete)
        return change->is_expired ? CHANGE_EXPIRED : CHANGE_DELETE;
    return CHANGE_PUT;
}

/* Of a counter, map or set the letter has the cake_kind_t, and the name of the member as its value. If `position` is
 * NULL, there was no memory for it. */
static void post_change(feed_t *feed, const cake_change_t *change, const cake_slice_t *position, int64_t number)
{
    cake_typed_change_t typed;
    letter_t *letter = NULL;
    const bool is_typed = !change->is_reset && cake_types_change(change, &typed);
    if (position != NULL)
        letter = letter_of(feed->last->mailbox, feed->last->route, is_typed ? typed.key : change->key,
                           is_typed ? typed.name : change->value, *position);
    if (letter == NULL) {
        answer(feed->last, CAKE_ENOMEM, NULL);
        feed->last = NULL;
        return;
    }
    letter->kind = !is_typed ? kind_of(change) : typed.is_silent ? CHANGE_SILENT : (int)typed.kind;
    letter->number = number;
    letter->version = change->timestamp;
    letter->expires_ms = change->expires_ms;
    post(letter);
}

void on_change(void *arg, const cake_change_t *change)
{
    feed_t *feed = arg;
    cake_position_t position = {0};
    if (feed->last == NULL)
        return;
    const bool has_position = cake_watch_position(feed->watch, &position) == 0;
    post_change(feed, change, has_position ? &(cake_slice_t){position.data, position.len} : NULL, 0);
    cake_position_free(&position);
}

void on_shard_event(void *arg, const cake_shard_event_t *event)
{
    static const cake_change_t none = {.key = {"", 0}};
    feed_t *feed = arg;
    if (feed->last != NULL)
        post_change(feed, event->change != NULL ? event->change : &none, &event->position,
                    (int64_t)event->shard * SHARD_EVENT_KINDS + event->kind);
}

void on_member(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    feed_t *feed = arg;
    const cake_slice_t none = {NULL, 0};
    if (feed->last == NULL)
        return;
    letter_t *letter =
        letter_of(feed->last->mailbox, feed->last->route, none, (cake_slice_t){member, sizeof *member}, none);
    if (letter == NULL) {
        answer(feed->last, CAKE_ENOMEM, NULL);
        feed->last = NULL;
        return;
    }
    letter->kind = (int)kind;
    letter->number = member->node_id;
    post(letter);
}

/* ---- the mailbox ------------------------------------------------------------------------------------------------- */

mailbox_t *mailbox_new(void)
{
    mailbox_t *mailbox = malloc(sizeof *mailbox);
    if (mailbox != NULL)
        *mailbox = (mailbox_t){
            .mutex = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER, .end = &mailbox->first};
    return mailbox;
}

void mailbox_free(mailbox_t *mailbox)
{
    free(mailbox);
}

letter_t *mailbox_take(mailbox_t *mailbox)
{
    pthread_mutex_lock(&mailbox->mutex);
    while (mailbox->first == NULL && !mailbox->is_closed)
        pthread_cond_wait(&mailbox->changed, &mailbox->mutex);
    letter_t *letter = mailbox->first;
    if (letter != NULL && (mailbox->first = letter->next) == NULL)
        mailbox->end = &mailbox->first;
    pthread_mutex_unlock(&mailbox->mutex);
    if (letter != NULL && letter->route == 0)
        __atomic_sub_fetch(&mailbox->log_lines, 1, __ATOMIC_RELAXED);
    return letter;
}

int node_open(gate_t *gate, const cake_instance_options_t *options, cake_instance_t **instance, cake_instance_t *parts,
              cake_cluster_outcome_t *outcome)
{
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    const int err = cake_instance_open(options, instance, outcome);
    if (err == 0)
        *parts = **instance;
    gate_count(gate, -1);
    return err;
}

void node_close(gate_t *gate, cake_instance_t **instance, mailbox_t *mailbox)
{
    if (!gate_shut(gate))
        return;
    (void)cake_instance_close(*instance); /* fails only on the loop thread, and in a forked process */
    pthread_mutex_lock(&mailbox->mutex);
    mailbox->is_closed = true;
    pthread_cond_signal(&mailbox->changed);
    pthread_mutex_unlock(&mailbox->mutex);
}

/* ---- pages ------------------------------------------------------------------------------------------------------- */

static int add_row(page_t *page, cake_slice_t key, cake_slice_t value, uint64_t version, uint64_t expires_ms)
{
    letter_t *row = letter_of(NULL, 0, key, value, (cake_slice_t){NULL, 0});
    if (row == NULL)
        return CAKE_ENOMEM;
    row->version = version;
    row->expires_ms = expires_ms;
    row->next = page->newest;
    page->newest = row;
    page->bytes += sizeof *row + key.len + value.len;
    return page->max_bytes > 0 && page->bytes >= page->max_bytes;
}

int on_row(void *page, const cake_doc_t *doc)
{
    return add_row(page, cake_doc_key(doc), cake_doc_value(doc), cake_doc_timestamp(doc), cake_doc_expires(doc));
}

int on_scored(void *page, const cake_scored_t *scored)
{
    return add_row(page, scored->member, (cake_slice_t){&scored->score, sizeof scored->score}, 0, 0);
}

int on_name(void *page, const char *name)
{
    return add_row(page, cake_slice_str(name), (cake_slice_t){NULL, 0}, 0, 0);
}

void page_clear(page_t *page)
{
    for (letter_t *row; (row = page->newest) != NULL; letter_free(row))
        page->newest = row->next;
}

int redis_address(gate_t *gate, cake_redis_t *redis, char out[256])
{
    cake_addr_t addr;
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    cake_redis_addr(redis, &addr);
    cake_addr_format(&addr, out);
    gate_count(gate, -1);
    return 0;
}

int node_address(gate_t *gate, cake_node_t *node, char *out, size_t size)
{
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    (void)snprintf(out, size, "%s", cake_node_address(node));
    gate_count(gate, -1);
    return 0;
}
