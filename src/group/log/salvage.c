/* salvage.c keeps the stranded entries of a damaged log, serves them, and fetches the entries of the gaps. */
#include "group/log/row_batch.h"
#include "group/replica.h"
#include "node/fanout.h"
#include "raft/message.h"

#define REPLY_BYTES_MAX (60u << 20)         /* A larger reply could exceed the limit of a message. */
#define GROWTH_BYTES    (UINT64_C(1) << 30) /* Other groups may write this much behind the rows of the runs. */

/* This struct names the last entry of a log. */
typedef struct {
    uint64_t group_id;
    uint64_t index;
    uint64_t term;
    uint64_t gap_end; /* The next run of that replica continues after this index, unless it is 0. */
} log_end_t;

static cake__group_replica_t *find_replica(const cake_groups_t *groups, uint64_t group_id)
{
    const cake_group_t *group = cake__map_get_u64(&groups->by_id, group_id);
    return group != NULL ? group->replica : NULL;
}

static cake__log_salvage_t *make_state(cake__group_replica_t *replica)
{
    if (replica->salvage == NULL)
        replica->salvage = cake__calloc(replica->group->groups->alloc, 1, sizeof *replica->salvage);
    return replica->salvage;
}

/* ---- Runs -------------------------------------------------------------------------------------------------------- */

int cake__salvage_keep(cake__group_replica_t *replica, uint64_t index, uint64_t previous_term, cake__raft_entry_t entry)
{
    const cake_alloc_t *alloc = replica->group->groups->alloc;
    cake__log_salvage_t *salvage = make_state(replica);
    if (salvage == NULL)
        return CAKE_ENOMEM;
    if (salvage->run_count == 0 ||
        !cake__raft_log_contains(&salvage->runs[salvage->run_count - 1], index - 1, previous_term)) {
        cake__raft_log_t *runs =
            cake__grow(alloc, salvage->runs, salvage->run_count, &salvage->run_capacity, sizeof *runs);
        if (runs == NULL)
            return CAKE_ENOMEM;
        salvage->runs = runs;
        runs[salvage->run_count] = (cake__raft_log_t){.alloc = alloc};
        cake__raft_log_reset(&runs[salvage->run_count++], index - 1, previous_term);
    }
    entry.data.data = NULL;
    return cake__raft_log_put(&salvage->runs[salvage->run_count - 1], index, &entry);
}

static void drop_runs(cake__log_salvage_t *salvage, uint64_t until)
{
    size_t kept = 0;
    for (size_t i = 0; i < salvage->run_count; i++) {
        if (salvage->runs[i].last > until)
            salvage->runs[kept++] = salvage->runs[i];
        else
            cake__raft_log_reset(&salvage->runs[i], 0, 0);
    }
    salvage->run_count = kept;
}

void cake__salvage_free(cake__group_replica_t *replica)
{
    if (replica->salvage == NULL)
        return;
    drop_runs(replica->salvage, UINT64_MAX);
    cake__free(replica->group->groups->alloc, replica->salvage->runs);
    cake__free(replica->group->groups->alloc, replica->salvage);
    replica->salvage = NULL;
}

void cake__salvage_prune(cake__group_replica_t *replica)
{
    if (cake__replica_is_active(replica)) {
        cake__salvage_free(replica);
    } else if (replica->salvage != NULL) {
        drop_runs(replica->salvage, replica->raft.log.last);
        replica->salvage->limit_bytes = replica->group->groups->stats.wal_bytes + GROWTH_BYTES;
    }
}

uint64_t cake__salvage_first_row(const cake__group_replica_t *replica)
{
    if (replica == NULL || replica->salvage == NULL || replica->salvage->run_count == 0)
        return UINT64_MAX;
    const cake__raft_log_t *run = replica->salvage->runs;
    return cake__raft_log_at(run, run->base + 1)->row;
}

bool cake__salvage_keeps_rows(cake__group_replica_t *replica)
{
    if (cake__salvage_first_row(replica) == UINT64_MAX)
        return false;
    if (replica->group->groups->stats.wal_bytes <= replica->salvage->limit_bytes)
        return true;
    cake__log(replica->group->groups->node->log, CAKE_LOG_WARN,
              "the damaged replica of group \"%s\" gives up its entries after log entry %llu, because they keep the "
              "write-ahead log from shrinking; see datacake recover",
              replica->group->name, (unsigned long long)replica->raft.log.last);
    drop_runs(replica->salvage, UINT64_MAX);
    return false;
}

uint64_t cake__salvage_stranded(const cake__group_replica_t *replica)
{
    const cake__log_salvage_t *salvage = replica->salvage;
    const uint64_t last = salvage != NULL && salvage->run_count > 0 ? salvage->runs[salvage->run_count - 1].last : 0;
    return last - cake__min_u64(last, replica->raft.log.last);
}

static size_t count_runs(const cake__group_replica_t *replica)
{
    return replica->salvage != NULL ? replica->salvage->run_count : 0;
}

/* Returns the latest run that continues after `end`, or else the Raft log, or NULL. The entries after *until are not
 * wanted, or a later run may replace them. */
static const cake__raft_log_t *find_run(const cake__group_replica_t *replica, log_end_t end, uint64_t *until)
{
    *until = end.gap_end != 0 ? end.gap_end : UINT64_MAX;
    for (size_t i = count_runs(replica); i-- > 0;) {
        const cake__raft_log_t *run = &replica->salvage->runs[i];
        if (end.index < run->last && cake__raft_log_contains(run, end.index, end.term)) {
            *until = cake__min_u64(*until, run->last);
            return run;
        }
        *until = run->base > end.index ? cake__min_u64(*until, run->base) : *until;
    }
    const cake__raft_log_t *log = &replica->raft.log;
    const bool is_served = replica->raft.leader == 0 && (end.gap_end != 0 || replica->storage == CAKE__STORAGE_DAMAGED);
    *until = cake__min_u64(*until, log->stable);
    return is_served && end.index < *until && cake__raft_log_contains(log, end.index, end.term) ? log : NULL;
}

/* ---- Reading stranded entries ------------------------------------------------------------------------------------ */

typedef void (*read_fn)(int err, cake_slice_t reply, void *arg);

typedef struct {
    cake__row_batch_t batch; /* This member comes first. */
    log_end_t end;           /* This member advances with each encoded entry. */
    uint64_t until;
    read_fn done;
    void *arg;
    cake__buf_t reply;
} read_t;

/* A row can also have entries that a later row has replaced. */
static void encode_entry(cake__group_replica_t *replica, uint64_t index, const cake__raft_entry_t *entry, void *arg)
{
    read_t *read = arg;
    uint64_t until;
    if (replica->group->id != read->end.group_id || index != read->end.index + 1 || index > read->until ||
        read->reply.len >= CAKE__ROW_BATCH_BYTES)
        return;
    const cake__raft_log_t *run = find_run(replica, read->end, &until);
    if (run == NULL || cake__raft_log_at(run, index)->row != entry->row)
        return;
    cake__raft_entry_encode(entry, &read->reply);
    read->end.index = index;
    read->end.term = entry->term;
}

static void finish_read(void *arg)
{
    read_t *read = arg;
    cake_groups_t *groups = read->batch.groups;
    const uint64_t after = read->end.index;
    cake__row_batch_visit(&read->batch, encode_entry, read);
    const int failure = read->batch.err == 0 || read->batch.err == CAKE_ECORRUPT ? CAKE_ENOTFOUND : read->batch.err;
    read->done(read->end.index == after ? failure : read->reply.err, cake__buf_slice(&read->reply), read->arg);
    cake__row_batch_end(&read->batch);
    cake__buf_free(&read->reply);
    cake__free(groups->alloc, read);
}

/* Returns 0, after which `done` runs once, or else CAKE_ENOTFOUND or CAKE_ENOMEM. */
static int start_read(cake_groups_t *groups, log_end_t end, read_fn done, void *arg)
{
    const cake__group_replica_t *replica = find_replica(groups, end.group_id);
    uint64_t until = 0;
    const cake__raft_log_t *run = replica == NULL ? NULL : find_run(replica, end, &until);
    read_t *read = run == NULL ? NULL : cake__malloc(groups->alloc, sizeof *read);
    if (read == NULL)
        return run == NULL ? CAKE_ENOTFOUND : CAKE_ENOMEM;
    *read = (read_t){{groups}, end, until, done, arg};
    const cake__raft_log_t *latest =
        count_runs(replica) > 0 ? &replica->salvage->runs[count_runs(replica) - 1] : &replica->raft.log;
    read->reply.alloc = groups->alloc;
    cake__put_varint(&read->reply, cake__raft_log_term(latest, latest->last));
    cake__put_varint(&read->reply, latest->last);
    for (uint64_t index = end.index + 1; index <= until; index++) {
        if (!cake__row_batch_add(&read->batch, cake__raft_log_at(run, index)->row))
            break;
    }
    cake__row_batch_submit(&read->batch, finish_read);
    return 0;
}

static void send_reply(int err, cake_slice_t reply, void *call)
{
    err = reply.len > REPLY_BYTES_MAX ? CAKE_ENOTFOUND : err;
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, reply.data, reply.len));
}

void cake__salvage_serve(cake_rpc_call_t *call, void *groups)
{
    cake__reader_t reader = cake__reader(cake_rpc_body(call).data, cake_rpc_body(call).len);
    log_end_t end = {.group_id = cake__get_u64(&reader)};
    end.index = cake__get_varint(&reader);
    end.term = cake__get_varint(&reader);
    end.gap_end = cake__get_varint(&reader);
    const int err = reader.err != 0 ? CAKE_EPARSE : start_read(groups, end, send_reply, call);
    if (err != 0)
        (void)cake_rpc_fail(call, err, NULL);
}

/* ---- Extending the log ------------------------------------------------------------------------------------------- */

typedef struct {
    cake_groups_t *groups;
    log_end_t end;
    uint64_t started_ns;
    uint64_t best_term; /* The entries come from the node whose runs end latest, as an election would decide. */
    uint64_t best_index;
    cake__buf_t entries;
    uint16_t silent;
} round_t;

static bool may_extend(const cake__raft_t *raft, log_end_t end)
{
    return raft->leader == 0 && !raft->is_storing_chunk && raft->log.last == end.index &&
           cake__raft_log_contains(&raft->log, end.index, end.term);
}

static int append_entries(cake__group_replica_t *replica, cake_slice_t entries)
{
    cake__reader_t reader = cake__reader(entries.data, entries.len);
    int err = 0;
    replica->salvage->resident = replica->raft.log.last + 1;
    while (err == 0 && cake__reader_left(&reader) > 0) {
        cake__raft_entry_t entry;
        cake__raft_entry_decode(&reader, &entry);
        err = reader.err != 0 ? reader.err : cake__raft_extend_log(&replica->raft, &entry);
    }
    return err;
}

static void end_round(void *arg)
{
    round_t *round = arg;
    cake_groups_t *groups = round->groups;
    cake__group_replica_t *replica = find_replica(groups, round->end.group_id);
    if (replica != NULL && replica->salvage != NULL) {
        const bool is_current = may_extend(&replica->raft, round->end);
        const int err = round->entries.err != 0 || !is_current
                            ? round->entries.err
                            : append_entries(replica, cake__buf_slice(&round->entries));
        replica->salvage->is_fetching = false;
        replica->salvage->is_due |= is_current && replica->raft.log.last > round->end.index;
        replica->salvage->silent = round->silent;
        if (is_current && err == 0 && round->entries.len == 0 && round->silent == 0)
            replica->salvage->exhausted_ns = round->started_ns;
        cake__group_touch(replica->group);
    }
    cake__buf_free(&round->entries);
    cake__free(groups->alloc, round);
    groups->pending--;
}

static bool is_member(const cake__group_replica_t *replica, uint16_t node_id)
{
    for (unsigned i = 0; replica != NULL && i < replica->raft.config.count; i++) {
        if (cake__raft_node_of(replica->raft.config.members[i].id) == node_id)
            return true;
    }
    return false;
}

static bool is_up(void *arg, uint16_t node_id)
{
    const cake__group_peer_t *peer = cake__group_peer_find(((const round_t *)arg)->groups, node_id);
    return peer != NULL && peer->is_up;
}

/* A member that has failed to reply may have the only copy of the next entry. */
static void take_answer(void *arg, const cake__fanout_answer_t *answer)
{
    round_t *round = arg;
    if (answer->err != 0 && answer->err != CAKE_ENOTFOUND && answer->err != CAKE_EUNAVAILABLE &&
        is_member(find_replica(round->groups, round->end.group_id), answer->node_id))
        round->silent = answer->node_id;
    cake__reader_t reader = cake__reader(answer->body.data, answer->body.len);
    const uint64_t term = cake__get_varint(&reader), index = cake__get_varint(&reader);
    if (answer->err != 0 || reader.err != 0 || term < round->best_term ||
        (term == round->best_term && index <= round->best_index))
        return;
    round->best_term = term;
    round->best_index = index;
    const cake_slice_t entries = cake__group_get_rest(&reader);
    cake__buf_clear(&round->entries);
    cake__put_bytes(&round->entries, entries.data, entries.len);
}

static void ask_other_nodes(round_t *round)
{
    static const cake__fanout_question_t question = {"/" CAKE__GROUPS "/salvage", CAKE__SALVAGE_TIMEOUT_MS,
                                                     .is_asked = is_up, .on_answer = take_answer, .on_done = end_round};
    cake_groups_t *groups = round->groups;
    cake__buf_t request = {.alloc = groups->alloc};
    cake__put_u64(&request, round->end.group_id);
    cake__put_varint(&request, round->end.index);
    cake__put_varint(&request, round->end.term);
    cake__put_varint(&request, round->end.gap_end);
    round->entries.err = groups->phase < CAKE__GROUPS_CLOSING
                             ? cake__fanout_start(groups->node, &question, &request, round, NULL)
                             : CAKE_ECLOSED;
    cake__buf_free(&request);
    if (round->entries.err != 0)
        end_round(round);
}

static void on_local_read(int err, cake_slice_t reply, void *arg)
{
    round_t *round = arg;
    take_answer(round, &(cake__fanout_answer_t){.node_id = round->groups->node->id, .err = err, .body = reply});
    if (err == 0)
        end_round(round);
    else
        ask_other_nodes(round);
}

/* The state machine refetches these entries after the rescue. */
static void evict_fetched(cake__group_replica_t *replica)
{
    cake__raft_log_t *log = &replica->raft.log;
    const uint64_t first = replica->salvage->resident;
    for (uint64_t index = cake__max_u64(first, log->base + 1); first != 0 && index <= log->last; index++) {
        if (cake__raft_log_at(log, index)->kind == CAKE__RAFT_COMMAND)
            cake__raft_log_evict(log, index);
        replica->residency.evicted = cake__max_u64(replica->residency.evicted, index);
    }
    replica->salvage->resident = 0;
}

void cake__salvage_start(cake__group_replica_t *replica)
{
    if (make_state(replica) != NULL)
        replica->salvage->is_due = true;
    cake__group_touch(replica->group);
}

/* A round starts when the entries of the previous round are on disk. */
void cake__salvage_advance(cake__group_replica_t *replica)
{
    cake_groups_t *groups = replica->group->groups;
    const cake__raft_log_t *log = &replica->raft.log;
    if (replica->raft.leader != 0)
        cake__salvage_prune(replica);
    cake__log_salvage_t *salvage = replica->salvage;
    if (salvage == NULL || !salvage->is_due || salvage->is_fetching || log->stable < log->last)
        return;
    evict_fetched(replica);
    drop_runs(salvage, log->last);
    salvage->is_due = false;
    round_t *round = cake__malloc(groups->alloc, sizeof *round);
    if (round == NULL)
        return;
    log_end_t end = {replica->group->id, log->last, cake__raft_log_term(log, log->last)};
    for (const cake__raft_log_t *run = salvage->runs; run != NULL && run < salvage->runs + salvage->run_count; run++) {
        if (run->base > end.index && (end.gap_end == 0 || run->base < end.gap_end))
            end.gap_end = run->base;
    }
    *round = (round_t){groups, end, cake__now_ns(groups->env), .entries.alloc = groups->alloc};
    salvage->is_fetching = true;
    groups->pending++;
    const int err = start_read(groups, end, on_local_read, round);
    if (err != 0)
        on_local_read(err, cake__slice("", 0), round);
}
