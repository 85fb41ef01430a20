/* The trace: a line for each thing that happens, with the virtual time in front, and a hash of all lines, by which two
 * runs of a seed are compared. */
#include "base/deadline.h"
#include "sim/sim.h"
#include "store/catching_up/want.h"
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"

#include <stdio.h>

static void hash_line(cake__trial_t *trial, const char *line)
{
    trial->hash = cake__mix64(trial->hash ^ cake__hash_bytes(line, strlen(line)));
}

static size_t put_time(const cake__trial_t *trial, char *line, size_t size)
{
    uint64_t now_us = trial->world == NULL ? 0 : cake__world_now_ns(trial->world) / 1000;
    int len = snprintf(line, size, "%3llu.%06llu  ", (unsigned long long)(now_us / 1000000),
                       (unsigned long long)(now_us % 1000000));
    return (size_t)len;
}

/* row: the node's number; 0: the whole cluster. */
static void note(cake__trial_t *trial, uint32_t row, cake__mark_t mark, const char *format, va_list list)
{
    char line[1280];
    size_t len = put_time(trial, line, sizeof line), text_at = len;
    if (row > 0)
        len += (size_t)snprintf(line + len, sizeof line - len, "node %u: ", (unsigned)row);
    vsnprintf(line + len, sizeof line - len, format, list);
    hash_line(trial, line);
    if (mark != CAKE__MARK_NONE && trial->world != NULL)
        cake__picture_mark(trial, row, mark, line + text_at);
    if (trial->options.trace != NULL)
        trial->options.trace(trial->options.trace_arg, line);
}

void cake__note(cake__trial_t *trial, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    note(trial, 0, CAKE__MARK_EVENT, format, list);
    va_end(list);
}

void cake__note_of(cake__trial_node_t *node, cake__mark_t mark, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    note(node->trial, node->id, mark, format, list);
    va_end(list);
}

CAKE_PRINTF(2, 3) static void note_detail(cake__trial_t *trial, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    note(trial, 0, CAKE__MARK_NONE, format, list);
    va_end(list);
}

void cake__violation(cake__trial_t *trial, const char *checker, const char *format, ...)
{
    char text[400];
    va_list list;
    if (cake__has_failed(trial))
        return;
    va_start(list, format);
    vsnprintf(text, sizeof text, format, list);
    va_end(list);
    cake__note(trial, "VIOLATION of %s: %s", checker, text);
    uint64_t now_ms = cake__world_now_ns(trial->world) / CAKE_NS_PER_MS;
    snprintf(trial->result->violation, sizeof trial->result->violation, "%s, at %llu.%03llu s: %s", checker,
             (unsigned long long)(now_ms / 1000), (unsigned long long)(now_ms % 1000), text);
}

/* A line of the nodes' own log. The world has put time and host in front. */
static void on_log(void *ctx, cake_log_level_t level, const char *message)
{
    cake__trial_t *trial = ctx;
    char line[640];
    (void)level;
    snprintf(line, sizeof line, "           | %s", message);
    trial->options.trace(trial->options.trace_arg, line);
}

cake_log_t cake__trace_log(cake__trial_t *trial)
{
    return (cake_log_t){on_log, trial, trial->options.least_log};
}

/* Keys of the types have any bytes. */
static void print_key(cake_slice_t key, char *out, size_t size)
{
    const uint8_t *at = key.data;
    size_t len = 0;
    out[0] = 0;
    for (size_t i = 0; i < key.len && len + 4 < size; i++)
        len += (size_t)snprintf(out + len, size - len, at[i] > ' ' && at[i] < 0x7f ? "%c" : "%%%02x", at[i]);
}

void cake__trace_row(const cake__trial_node_t *node, const cake_write_t *row)
{
    cake__trial_t *trial = node->trial;
    const char *kind = row->kind == CAKE_WRITE_PUT ? "put" : row->kind == CAKE_WRITE_ERASE ? "erased" : "tombstone";
    char key[120], head[160] = "", line[480];
    if (trial->options.trace == NULL || !trial->options.has_log || trial->options.least_log > CAKE_LOG_DEBUG)
        return;
    print_key(row->key, key, sizeof key);
    if (row->kind == CAKE_WRITE_PUT && (row->dot.seq & CAKE__SEQ_EXPIRES) != 0 && cake__deadline_len(row->value) > 0)
        snprintf(head, sizeof head, ", version %llx, original %llx, expires %llu",
                 (unsigned long long)(row->hlc - cake__deadline_since(row->value.data)),
                 (unsigned long long)cake__deadline_original(row->value).version,
                 (unsigned long long)cake__deadline_ms(row->value.data));
    size_t len = put_time(trial, line, sizeof line);
    snprintf(line + len, sizeof line - len, "node %u: row %08x %.*s/%s: %s %llx, dot %04llx:%u%s", (unsigned)node->id,
             cake__trace_id(&row->id), (int)row->keyspace.len, (const char *)row->keyspace.data, key, kind,
             (unsigned long long)row->hlc, (unsigned long long)row->dot.actor >> 48, (unsigned)row->dot.seq, head);
    trial->options.trace(trial->options.trace_arg, line);
}

/* ---- the state of all replicas, to find causes --------------------------------------------------------------------*/

/* Of an actor without holes, only the last number is printed. */
static void dump_context(cake__trial_t *trial, const cake__context_t *context, const char *whose)
{
    cake__context_cursor_t cursor = {0};
    uint64_t actor;
    cake__run_t run;
    char line[900] = "";
    size_t len = 0, count = 0;
    for (; cake__context_next(context, &cursor, &actor, &run); count++) {
        if (run.first > 1 && len < sizeof line - 64)
            len += (size_t)snprintf(line + len, sizeof line - len, " %04llx:%llu-%llu", (unsigned long long)actor >> 48,
                                    (unsigned long long)run.first, (unsigned long long)run.last);
    }
    note_detail(trial, "    %s %016llx, %zu runs, above holes:%s", whose,
                (unsigned long long)cake__context_hash(context), count, line);
}

static void dump_node(cake__trial_t *trial, cake__trial_node_t *node)
{
    cake__held_t *keyspace;
    if (node->state != CAKE__IS_UP)
        return;
    for (size_t cursor = 0; (keyspace = cake__map_next(&node->store->documents->keyspaces, &cursor)) != NULL;) {
        const cake__summary_t *summary = cake__orswot_summary(keyspace->set);
        note_detail(trial, "  node %u, %s: %llu live, %llu tombstones, horizon %llx, oldest %llx%s%s%s", node->id,
                    keyspace->name, (unsigned long long)cake_orswot_live(keyspace->set),
                    (unsigned long long)cake_orswot_tombstones(keyspace->set), (unsigned long long)summary->horizon,
                    (unsigned long long)cake__orswot_oldest_tombstone(keyspace->set),
                    keyspace->purging.is_running ? ", purging" : "", keyspace->pull != NULL ? ", pulling" : "",
                    keyspace->serving_count > 0 ? ", serving" : "");
        for (const cake__want_t *want = keyspace->wants; want != NULL; want = want->next)
            note_detail(trial, "    needs a session with node %u", (unsigned)want->source->node_id);
        dump_context(trial, &summary->context, "C");
        for (uint32_t i = 0; i < keyspace->acked_count; i++) {
            char whose[32];
            snprintf(whose, sizeof whose, "node %u has", (unsigned)keyspace->acked[i].node_id);
            dump_context(trial, &keyspace->acked[i].context, whose);
        }
    }
    CAKE_LIST_FOR_EACH(link, &node->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        note_detail(trial,
                    "    peer %u: %s%s%s, actor %04llx, %zu queued, %u in flight, equal %llu told %llu of %llu%s%s",
                    peer->node_id, cake_status_name(peer->status), peer->has_store ? ", store" : "",
                    peer->is_replica ? ", replica" : "", (unsigned long long)peer->actor >> 48, peer->queue_count,
                    (unsigned)peer->flight_count, (unsigned long long)peer->equal_version,
                    (unsigned long long)peer->told_version, (unsigned long long)node->store->documents->version,
                    peer->is_pulsing ? ", pulsing" : "", peer->is_listing ? ", listing" : "");
    }
}

void cake__dump(cake__trial_t *trial)
{
    if (trial->options.trace == NULL)
        return;
    for (uint32_t i = 0; i < trial->node_count; i++)
        dump_node(trial, trial->nodes[i]);
}
