/* sender.c: the sender z of a session (rule 3). It reads the committed set and never changes it.
 *
 * `covered` begins as the context of HELLO and grows by what was swept: all dots of C_z up to where the last chunk
 * ended. A dot that z had and that had no record then will never have one again, so at the end covered contains
 * C_z, and each chunk costs what it carries. It begins where the last one ended. What was added before that place is
 * found at the end, by one more pass: FIN needs a whole one in which nothing is lacking. */
#include "crdt/ranges.h"
#include "crdt/set.h"

struct cake__sender {
    cake_orswot_t *set;
    uint16_t node_id;
    uint64_t session_id, token;
    cake__context_t covered;
    uint32_t place_index; /* where the next chunk begins: an actor of C_z, and a seq */
    uint64_t place_seq;
    uint32_t chunk_count;
    bool is_finished, is_looking, expects_compare, lacks_table, tells_ended;
    uint64_t known;           /* hash of the table that r has */
    cake__context_t answered; /* COMPARE indices + 1, as dots of actor 0 */
    bool knows_compares;
    uint32_t compare_count; /* once knows_compares */
    /* for the comparison, when one is expected: */
    uint8_t range_bits;
    cake__context_t theirs, ours; /* C_r of HELLO, C_z of WELCOME */
    cake__range_build_t *build;   /* NULL: no ranges are offered */
};

/* G_z is a subset of `context`. */
static bool dropped_is_covered(const cake_orswot_t *set, const cake__context_t *context)
{
    return cake__dropped_is_covered(&set->summary.context, &set->summary.dropped, context);
}

/* What the comparison is about, as of this instant. The ranges themselves are added up when r asks for them. */
static int prepare_comparison(cake__sender_t *sender)
{
    const cake_orswot_t *set = sender->set;
    uint32_t bits = cake__range_bits_for(set->table.live, set->repair.leaf_records);
    sender->range_bits = (uint8_t)cake__max_u64(bits, set->repair.least_bits);
    int err = cake__context_copy(&sender->theirs, &sender->covered);
    if (err == 0)
        err = cake__context_copy(&sender->ours, &set->summary.context);
    if (err != 0 || sender->range_bits == 0)
        return err;
    sender->build = cake__calloc(set->alloc, 1, sizeof *sender->build);
    if (sender->build == NULL)
        return CAKE_ENOMEM;
    return cake__range_build_init(sender->build, set->alloc, sender->range_bits, &sender->theirs, &sender->ours,
                                  set->summary.horizon);
}

int cake__sender_new(cake_orswot_t *set, uint16_t node_id, const cake__hello_t *hello, uint64_t token,
                     cake__sender_t **out)
{
    *out = NULL;
    int err = cake__orswot_finish_loading(set);
    cake__sender_t *sender = err == 0 ? cake__calloc(set->alloc, 1, sizeof *sender) : NULL;
    if (sender == NULL)
        return err != 0 ? err : CAKE_ENOMEM;
    sender->set = set;
    sender->node_id = node_id;
    sender->session_id = hello->session_id;
    sender->token = token;
    sender->tells_ended = hello->knows_ended;
    sender->place_seq = 1;
    cake__context_init(&sender->covered, set->alloc);
    cake__context_init(&sender->answered, set->alloc);
    cake__context_init(&sender->theirs, set->alloc);
    cake__context_init(&sender->ours, set->alloc);
    err = cake__context_copy(&sender->covered, &hello->summary.context);
    if (err == 0)
        err = cake__context_resolve(&sender->covered, set->summary.context.retired);
    sender->lacks_table = err == CAKE_ECONFLICT;
    sender->known = sender->covered.retired == NULL ? 0 : sender->covered.retired->hash;
    sender->expects_compare =
        err == 0 && !cake__context_is_empty(&sender->covered) && !dropped_is_covered(set, &sender->covered);
    err = sender->lacks_table ? 0 : err;
    if (err == 0 && sender->expects_compare)
        err = prepare_comparison(sender);
    if (err != 0) {
        cake__sender_free(sender);
        return err;
    }
    *out = sender;
    return 0;
}

void cake__sender_free(cake__sender_t *sender)
{
    if (sender == NULL)
        return;
    cake__context_free(&sender->covered);
    cake__context_free(&sender->answered);
    cake__context_free(&sender->theirs);
    cake__context_free(&sender->ours);
    if (sender->build != NULL)
        cake__range_build_free(sender->build);
    cake__free(sender->set->alloc, sender->build);
    cake__free(sender->set->alloc, sender);
}

uint64_t cake__sender_token(const cake__sender_t *sender)
{
    return sender->token;
}

int cake__sender_welcome(const cake__sender_t *sender, cake__welcome_t *out)
{
    const cake_orswot_t *set = sender->set;
    *out = (cake__welcome_t){.session_id = sender->session_id,
                             .token = sender->token,
                             .actor = set->actor,
                             .epoch = set->epoch,
                             .node_id = sender->node_id,
                             .is_joined = set->is_joined,
                             .expects_compare = sender->expects_compare,
                             .lacks_table = sender->lacks_table,
                             .known = sender->known,
                             .range_bits = sender->range_bits};
    cake__summary_init(&out->summary, set->alloc);
    return cake__summary_copy(&out->summary, &set->summary);
}

bool cake__sender_is_looking(const cake__sender_t *sender)
{
    return sender->is_looking;
}

/* ---- chunks ------------------------------------------------------------------------------------------------------ */

/* The next run of dots that z has and that are not covered. */
static bool next_gap(const cake__sender_t *sender, uint32_t *actor_index, uint64_t *from, uint64_t *actor,
                     cake__run_t *gap)
{
    const cake__context_t *have = &sender->set->summary.context;
    cake__actor_dots_t spare_have, spare_covered;
    bool is_same = cake__retired_same(have->retired, sender->covered.retired);
    for (; *actor_index < have->count || !is_same; (*actor_index)++, *from = 1) {
        const cake__actor_dots_t *dots = cake__context_actor(have, actor_index, &spare_have);
        if (dots == NULL)
            break;
        const cake__actor_dots_t *covered = cake__context_view(&sender->covered, dots->actor, &spare_covered);
        if (cake__actor_dots_gap(dots, covered, *from, gap)) {
            *actor = dots->actor;
            return true;
        }
    }
    return false;
}

/* Takes records of one gap; *has_more: some did not fit. *done: the dot up to which the actor is done with. */
static void take_gap(const cake__sender_t *sender, uint64_t actor, cake__run_t gap, cake_record_t *records,
                     size_t limit, size_t *taken, bool *has_more, uint64_t *done)
{
    cake_record_t next;
    const cake__table_t *table = &sender->set->table;
    size_t count = limit == 0 ? 0 : cake__table_select(table, actor, gap.first, gap.last, records, limit);
    uint64_t after = count == 0 ? gap.first : records[count - 1].dot.seq + 1;
    *taken = count;
    *has_more = count == limit && after <= gap.last && cake__table_select(table, actor, after, gap.last, &next, 1) > 0;
    if (!*has_more || count > 0)
        *done = *has_more ? after - 1 : gap.last;
}

/* What was swept of one actor: all that z has of it from `first` to `last`. */
typedef struct swept {
    uint64_t actor, first, last; /* last 0: nothing */
} swept_t;

/* Gap by gap each would move what is behind it: a HELLO with many holes would cost time by their square. */
static int cover(cake__sender_t *sender, swept_t *swept)
{
    cake__actor_dots_t spare;
    const cake__actor_dots_t *dots = cake__context_view(&sender->set->summary.context, swept->actor, &spare);
    cake__run_t run = {0, swept->first - 1};
    int err = 0;
    while (swept->last != 0 && err == 0 && cake__actor_dots_gap(dots, NULL, run.last + 1, &run) &&
           run.first <= swept->last)
        err = cake__context_add_run(&sender->covered, swept->actor, run.first, cake__min_u64(run.last, swept->last));
    swept->last = 0;
    return err;
}

/* Takes records from the place on, to the end of C_z. *has_more: there was no room for all, or no time. */
static int sweep(cake__sender_t *sender, size_t limit, cake_record_t *records, size_t *count, bool *has_more)
{
    uint64_t actor;
    cake__run_t gap;
    swept_t swept = {0, 1, 0};
    uint32_t gaps = 0;
    int err = 0;
    while (err == 0 && !*has_more && next_gap(sender, &sender->place_index, &sender->place_seq, &actor, &gap)) {
        size_t taken = 0;
        if (actor != swept.actor || swept.last == 0) {
            err = cover(sender, &swept);
            swept = (swept_t){actor, gap.first, 0};
        }
        take_gap(sender, actor, gap, records + *count, limit - *count, &taken, has_more, &swept.last);
        *count += taken;
        sender->place_seq = *has_more ? cake__max_u64(swept.last, gap.first - 1) + 1 : gap.last + 1;
        gaps += taken == 0;
        bool is_long = gaps >= sender->set->repair.step_gaps;
        sender->is_looking = is_long && *count == 0;
        *has_more |= is_long;
    }
    return err == 0 ? cover(sender, &swept) : err;
}

/* Before all that it takes. */
static int take_clearing(cake__sender_t *sender, size_t limit, cake_record_t *records, size_t *count)
{
    const cake__table_t *table = &sender->set->table;
    const cake_id_t id = cake__clearing_id();
    if (limit == 0 || table->cleared_below == 0 || !cake__table_get(table, &id, records) ||
        cake__context_contains(&sender->covered, records->dot))
        return 0;
    *count = 1;
    return cake__context_add(&sender->covered, records->dot);
}

static bool may_build_fin(const cake__sender_t *sender)
{
    if (!sender->expects_compare)
        return true;
    return sender->knows_compares && cake__context_base(&sender->answered, 0) >= sender->compare_count;
}

static int build_fin(cake__sender_t *sender, cake__fin_t *fin)
{
    *fin = (cake__fin_t){.session_id = sender->session_id,
                         .token = sender->token,
                         .epoch = sender->set->epoch,
                         .known = sender->known,
                         .chunk_count = sender->chunk_count};
    cake__summary_init(&fin->summary, sender->set->alloc);
    return cake__summary_copy(&fin->summary, &sender->set->summary);
}

int cake__sender_next(cake__sender_t *sender, size_t limit, cake_record_t *records, size_t *count,
                      uint32_t *chunk_index, bool *has_fin, cake__fin_t *fin)
{
    bool has_more = false;
    *count = 0;
    *has_fin = false;
    *chunk_index = sender->chunk_count;
    sender->is_looking = false;
    if (sender->is_finished || sender->lacks_table)
        return 0;
    int err = take_clearing(sender, limit, records, count);
    if (err == 0)
        err = sweep(sender, limit, records, count, &has_more);
    if (err == 0 && !has_more) {
        sender->place_index = 0;
        sender->place_seq = 1;
        err = sweep(sender, limit, records, count, &has_more);
    }
    if (err != 0)
        return err;
    sender->chunk_count += *count > 0;
    if (has_more || !may_build_fin(sender))
        return 0;
    err = build_fin(sender, fin);
    *has_fin = sender->is_finished = err == 0;
    return err;
}

/* ---- the comparison of a repair (rule 5) ------------------------------------------------------------------------- */

int cake__sender_step(cake__sender_t *sender, bool *has_more)
{
    int err = 0;
    bool is_needed = sender->build != NULL && !sender->build->is_done;
    if (is_needed)
        err = cake__range_build_step(sender->build, &sender->set->table, sender->set->repair.step_records);
    *has_more = is_needed && !sender->build->is_done;
    return err;
}

/* Which of these ranges differ here, and what their parts come to. The sums are of z as it was at some instant
 * since the WELCOME: what they say is present stays so until the FIN, or the epoch has changed. */
static int compare_ranges(cake__sender_t *sender, const cake__compare_t *request, cake__compared_t *out)
{
    bool has_more = true;
    int err = 0;
    if (sender->build == NULL || request->bits > sender->range_bits)
        return CAKE_EINVAL;
    while (err == 0 && has_more)
        err = cake__sender_step(sender, &has_more);
    out->unequal = err == 0 ? cake__calloc(sender->set->alloc, request->range_count, sizeof *out->unequal) : NULL;
    if (out->unequal == NULL)
        return CAKE_ENOMEM;
    const cake__range_sums_t *ranges = &sender->build->ranges;
    out->bits = request->bits;
    out->has_parts = request->bits < sender->range_bits;
    for (size_t i = 0; i < request->range_count; i++) {
        const cake__range_sum_t *asked = &request->ranges[i];
        if (cake__ranges_sum(ranges, request->bits, asked->index) == asked->sum)
            continue;
        cake__unequal_t *unequal = &out->unequal[out->unequal_count++];
        unequal->index = asked->index;
        for (uint32_t k = 0; k < CAKE__RANGE_FAN && out->has_parts; k++)
            unequal->parts[k] =
                cake__ranges_sum(ranges, request->bits + CAKE__RANGE_STEP, asked->index * CAKE__RANGE_FAN + k);
    }
    return 0;
}

static int compare_ids(const cake__sender_t *sender, const cake__compare_t *request, cake__compared_t *out)
{
    const cake_orswot_t *set = sender->set;
    out->absent = cake__malloc(set->alloc, request->count * sizeof *out->absent);
    if (out->absent == NULL)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < request->count; i++) {
        cake_record_t record;
        bool is_there = cake_orswot_get(set, &request->ids[i], &record);
        bool has_ended = is_there && sender->tells_ended && record.is_tombstone &&
                         cake__context_contains(&sender->theirs, record.dot);
        if (is_there && !has_ended)
            continue;
        size_t at = out->absent_count - (has_ended ? 0 : out->ended_count);
        if (at < out->absent_count) /* the first of the ended ones makes way */
            out->absent[out->absent_count] = out->absent[at];
        out->absent[at] = request->ids[i];
        out->absent_count++;
        out->ended_count += has_ended;
    }
    return 0;
}

int cake__sender_compare(cake__sender_t *sender, const cake__compare_t *request, cake__compared_t *out)
{
    *out = (cake__compared_t){
        .session_id = sender->session_id, .token = sender->token, .epoch = sender->set->epoch, .index = request->index};
    /* After the FIN an answer would be newer than what FIN covers. */
    if (request->session_id != sender->session_id || request->token != sender->token || sender->is_finished)
        return CAKE_ECLOSED;
    int err = request->range_count == 0 ? 0 : compare_ranges(sender, request, out);
    if (err == 0)
        err = compare_ids(sender, request, out);
    if (err == 0)
        err = cake__context_add(&sender->answered, (cake_dot_t){0, (uint64_t)request->index + 1});
    if (err != 0) {
        cake__compared_free(out, sender->set->alloc);
        return err;
    }
    if (request->is_last) {
        sender->knows_compares = true;
        sender->compare_count = request->index + 1;
    }
    return 0;
}
