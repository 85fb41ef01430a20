#include "resp/modes/merging/parts.h"

#include "resp/modes/merging/merging.h"

/* Every part but the first one has this struct, which lives for one step. */
typedef struct {
    cake__step_part_t part;
    cake__txn_t txn;
    cake__buf_t messages, modified;
} further_part_t;

static further_part_t *further_of(cake__step_part_t *part)
{
    return part == &part->merging->step.parts.first ? NULL : CAKE_CONTAINER_OF(part, further_part_t, part);
}

void cake__parts_begin(cake__merging_t *merging)
{
    cake__step_parts_t *parts = &merging->step.parts;
    parts->first = (cake__step_part_t){.merging = merging, .txn = &merging->context->txn};
    parts->all[0] = &parts->first;
    parts->count = 1;
}

/* Returns NULL if the step has enough parts, or if there is no memory. */
static cake__step_part_t *add_part(cake__merging_t *merging)
{
    cake__step_parts_t *parts = &merging->step.parts;
    further_part_t *added = parts->count == CAKE__STEP_PARTS_MAX ? NULL : cake__malloc(merging->alloc, sizeof *added);
    if (added == NULL)
        return NULL;
    added->part = (cake__step_part_t){.merging = merging, .txn = &added->txn};
    added->messages = (cake__buf_t){.alloc = merging->alloc, .max = merging->context->messages.max};
    added->modified = (cake__buf_t){.alloc = merging->alloc, .max = merging->context->changes.modified.max};
    cake__txn_init_reader(&added->txn, merging->store);
    cake__txn_begin(&added->txn);
    return parts->all[parts->count++] = &added->part;
}

static cake__step_part_t *give_shard(cake__step_part_t *part, const cake__proxy_state_t *proxy)
{
    if (part == NULL)
        return NULL;
    CAKE_ASSERT(proxy->db->merging->part == NULL); /* Two parts would not see each other's edits of the shard. */
    part->db = proxy->db;
    part->level = proxy->level;
    cake__db_copy_context(&proxy->db->keys);
    return proxy->db->merging->part = part;
}

static bool needs_whole_step(const cake__session_t *session)
{
    return session->state.commands < session->merging->proxy.alone_until || cake__needs_script_thread(session);
}

void cake__parts_assign(cake__merging_t *merging)
{
    cake__step_t *step = &merging->step;
    const cake__session_t *first = CAKE_CONTAINER_OF(step->sessions.next, cake__session_t, queue_link);
    const bool has_one_part = needs_whole_step(first);
    if (cake__is_proxy(first))
        (void)give_shard(&step->parts.first, &first->merging->proxy);
    CAKE_LIST_FOR_EACH(link, &step->sessions)
    {
        const cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, queue_link);
        const cake__proxy_state_t *proxy = &session->merging->proxy;
        cake__step_part_t **part = &session->merging->part;
        const bool is_like_first = cake__is_proxy(session) == cake__is_proxy(first);
        if (session == first || (is_like_first && !cake__is_proxy(session)))
            *part = &step->parts.first;
        else if (!is_like_first || has_one_part || needs_whole_step(session))
            *part = NULL;
        else
            *part = proxy->db->merging->part != NULL ? proxy->db->merging->part : give_shard(add_part(merging), proxy);
    }
}

void cake__parts_end(cake__merging_t *merging)
{
    cake__step_parts_t *parts = &merging->step.parts;
    for (size_t i = 0; i < parts->count; i++) {
        further_part_t *further = further_of(parts->all[i]);
        CAKE_ASSERT(parts->all[i]->hold == NULL);
        if (parts->all[i]->db != NULL)
            parts->all[i]->db->merging->part = NULL;
        if (further == NULL)
            continue;
        cake__txn_free(&further->txn);
        cake__buf_free(&further->messages);
        cake__buf_free(&further->modified);
        cake__free(merging->alloc, further);
    }
    parts->count = 0;
}

static void swap(cake__buf_t *a, cake__buf_t *b)
{
    const cake__buf_t was = *a;
    *a = *b;
    *b = was;
}

/* All parts write the counter shares of one run, and number their changes in one sequence. */
static void switch_txn(further_part_t *further, cake__txn_t *to)
{
    cake__resp_context_t *context = further->part.merging->context;
    CAKE_ASSERT(context->current_txn != to);
    to->run = context->current_txn->run;
    to->changes = context->current_txn->changes;
    context->current_txn = to;
    swap(&context->messages, &further->messages);
    swap(&context->changes.modified, &further->modified);
}

void cake__part_enter(cake__step_part_t *part)
{
    if (further_of(part) != NULL)
        switch_txn(further_of(part), part->txn);
}

void cake__part_leave(cake__step_part_t *part)
{
    if (further_of(part) != NULL)
        switch_txn(further_of(part), &part->merging->context->txn);
}
