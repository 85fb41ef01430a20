/* serve.c: see serve.h. acceptor_status.h has the saved form of the acceptor status. */
#include "register/serve.h"

#include "register/archive.h"
#include "register/calls.h"
#include "register/cleanups.h"
#include "register/identity.h"
#include "register/link.h"
#include "register/acceptor_status.h"
#include "register/view.h"
#include "store/histogram.h"

#include <stdio.h>

#define WAITING_BYTES     (128u << 20)
#define FAILED_MS         1000u
#define FULL_LOG_MS       60000u
#define ERASE_MS          20u
#define CHECKPOINT_MIN_MS 900u
#define CHECKPOINT_MAX_MS 60000u
#define BATCH_BYTES       (16u << 20)

typedef struct served {
    cake__register_request_t request;
    uint64_t set, epoch, target;
    cake__answers_fn done;
    void *arg;
} served_t;

static served_t *served_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, served_t, request.link);
}

/* Nodes that know no set answer each other, to form one. */
static bool is_for_now(const cake_registers_t *registers, const served_t *served)
{
    const cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    const cake__configuration_t *configuration = &acceptor_status->configuration;
    return served->set == configuration->set && served->epoch == configuration->epoch &&
           served->target == acceptor_status->storage && (configuration->set == 0 || cake__own_voter(registers) >= 0) &&
           !acceptor_status->is_stopped && !registers->is_stopping && !cake_node_is_duplicate(registers->node);
}

/* What has changed meanwhile may have taken the rows from under a read. */
static void end_all(cake_registers_t *registers, cake__list_t *requests, bool has_failed)
{
    for (cake__list_t *link; (link = cake__list_pop_front(requests)) != NULL;) {
        served_t *served = served_of(link);
        const cake__buf_t *answers = &served->request.answers;
        bool holds = !has_failed && answers->err == 0 && is_for_now(registers, served);
        served->done(served->arg, holds ? cake__buf_slice(answers) : cake__slice(NULL, 0));
        cake__buf_free(&served->request.answers);
        cake__free(registers->alloc, served);
    }
}

/* ---- the acceptor status ----------------------------------------------------------------------------------------- */

static void put_acceptor_status(const cake_registers_t *registers, cake__buf_t *out)
{
    cake__buf_clear(out);
    cake__acceptor_status_encode(registers->node, registers->options.place, &registers->acceptor_status, out);
    const cake__progress_t uptime = {.run = registers->serving->disk.run,
                                     .serial = registers->serving->writer.batch.now_ms};
    cake__rollback_guard_save(registers, &uptime, out);
}

/* The saved reading was rounded up, so the clock continues one millisecond before it. */
static void uptime_resume(cake_registers_t *registers, uint64_t clock_id, uint64_t saved_ms)
{
    cake__serving_t *serving = registers->serving;
    serving->disk.run = clock_id;
    serving->disk.began_ms = serving->uptime_saved_ms = saved_ms;
    serving->uptime_offset_ns = (saved_ms - 1) * CAKE_NS_PER_MS - cake__now_ns(registers->env);
}

static int get_acceptor_status(cake_registers_t *registers, cake_slice_t bytes, bool is_backup)
{
    cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    const cake_node_t *node = registers->node;
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__saved_acceptor_status_t saved = {.acceptor_status = *acceptor_status};
    const uint64_t drawn = acceptor_status->storage;
    cake__acceptor_status_decode(&reader, &saved);
    *acceptor_status = saved.acceptor_status;
    acceptor_status->storage = drawn;
    cake__progress_t uptime = {0};
    int err = cake__rollback_guard_load(registers, &reader, &uptime);
    if (err != 0 || !cake__reader_done(&reader))
        return err != 0 ? err : CAKE_ECORRUPT;
    if (saved.node_id != node->id || !cake__slice_equal(saved.cluster_id, cake__slice_str(node->cluster_id))) {
        cake__log(
            node->log, CAKE_LOG_ERROR,
            "the register storage belongs to node %u of cluster \"%.*s\": give this node its own register storage",
            saved.node_id, (int)saved.cluster_id.len, (const char *)saved.cluster_id.data);
        return CAKE_ECONFLICT;
    }
    if (uptime.run != 0)
        uptime_resume(registers, uptime.run, uptime.serial);
    if (!is_backup && saved.place == registers->options.place)
        registers->serving->stored_id = acceptor_status->storage = saved.acceptor_status.storage;
    else if (acceptor_status->since != 0 && !registers->serving->disk.is_founder)
        cake__log(node->log, CAKE_LOG_WARN,
                  "this node's registers are a copy (restored or moved), so they do not vote in place of the original "
                  "acceptor");
    return 0;
}

/* ---- batches ----------------------------------------------------------------------------------------------------- */

/* Rounded up, so that no lease ends early. */
static uint64_t next_ms(const cake_registers_t *registers)
{
    return cake__uptime_ns(registers) / CAKE_NS_PER_MS + 1;
}

static bool is_writer(const cake__register_lane_t *lane)
{
    return lane == &lane->registers->serving->writer;
}

static void run_batch(void *arg)
{
    cake__register_lane_t *lane = arg;
    cake__acceptor_disk_t *disk = &lane->registers->serving->disk;
    if (is_writer(lane))
        cake__acceptor_disk_write(disk, &lane->batch);
    else
        cake__acceptor_disk_read(disk->storage, &lane->batch);
}

static void take_written(cake_registers_t *registers, const cake__register_batch_t *batch)
{
    cake__serving_t *serving = registers->serving;
    const cake__acceptor_disk_t *disk = &serving->disk;
    if (batch->err != 0 && batch->err != serving->err)
        cake__log(registers->node->log, CAKE_LOG_ERROR, "cannot write to the register storage: %s",
                  cake_strerror(batch->err));
    serving->err = batch->err;
    if (batch->has_rejected && cake__now_ns(registers->env) >= serving->next_full_log_ns) {
        cake__log(registers->node->log, CAKE_LOG_ERROR,
                  "the registers have reached their memory limit: delete registers or raise the limit");
        serving->next_full_log_ns = cake__deadline_ns(registers->env, FULL_LOG_MS);
    }
    if ((disk->is_dirty || disk->has_old_rows) && !serving->again.is_armed && !registers->is_stopping)
        cake__timer_arm_ms(registers->env, &serving->again, disk->is_dirty ? FAILED_MS : ERASE_MS);
    if (batch->has_written && batch->err == 0) {
        registers->counts.commits++;
        cake__histogram_record(&registers->counts.commit_duration,
                               cake__now_ns(registers->env) - serving->writer.started_ns, 1);
    }
    registers->counts.commits_failed += batch->err != 0 || batch->has_rejected;
    if (batch->err != 0 || registers->is_stopping)
        return;
    serving->acceptor = disk->acceptor;
    serving->serial = disk->serial;
    if (batch->has_written)
        serving->uptime_saved_ms = batch->now_ms;
    if (batch->has_written && serving->stored_id != batch->storage_id) {
        serving->stored_id = batch->storage_id;
        cake__acceptor_status_publish_soon(registers);
    }
    registers->highest = cake__max_u64(registers->highest, disk->highest);
    for (size_t i = 0; i < disk->write_count; i++) {
        registers->counts.collected += disk->writes[i].kind == CAKE_WRITE_ERASE;
        cake__cleanups_note(registers, disk->writes[i].key, disk->writes[i].value, disk->writes[i].hlc);
        cake__waits_wake(registers, disk->writes[i].key);
    }
}

static void end_batch(void *arg)
{
    cake__register_lane_t *lane = arg;
    cake_registers_t *registers = lane->registers;
    if (is_writer(lane)) {
        take_written(registers, &lane->batch);
        cake__registers_identity_written(registers, &lane->batch);
        cake__cleanups_take_page(registers, &lane->batch.waiting);
        cake__buf_free(&lane->batch.waiting.rows);
        cake__buf_free(&lane->batch.identity);
    }
    end_all(registers, &lane->batch.requests, lane->batch.err != 0);
    lane->is_running = false;
    registers->pending--;
    const bool has_more = registers->serving->has_news || registers->cleanups->scan == CAKE__SCAN_WANTS_PAGE;
    if (!registers->is_stopping && (!cake__list_is_empty(&lane->waiting) || (is_writer(lane) && has_more)))
        registers->env->ops->defer(registers->env, &lane->start);
}

static void start_batch(void *arg)
{
    cake__register_lane_t *lane = arg;
    cake_registers_t *registers = lane->registers;
    cake__serving_t *serving = registers->serving;
    cake__register_batch_t *batch = &lane->batch;
    cake__list_t refused;
    if (lane->is_running || (!is_writer(lane) && cake__list_is_empty(&lane->waiting)))
        return;
    cake__list_init(&refused);
    for (size_t bytes = 0; bytes < BATCH_BYTES && !cake__list_is_empty(&lane->waiting);) {
        served_t *served = served_of(cake__list_pop_front(&lane->waiting));
        bytes += served->request.items.len;
        lane->waiting_bytes -= served->request.items.len + sizeof *served;
        cake__list_push_back(is_for_now(registers, served) ? &batch->requests : &refused, &served->request.link);
    }
    cake__name_rows(&registers->acceptor_status, batch->rows);
    batch->is_joint = cake__configuration(registers)->new != 0;
    batch->acceptor = serving->acceptor;
    if (is_writer(lane)) {
        lane->started_ns = cake__now_ns(registers->env);
        batch->now_ms = next_ms(registers);
        put_acceptor_status(registers, &batch->acceptor_status);
        batch->storage_id = registers->acceptor_status.storage;
        cake__registers_put_identity(registers, batch);
        batch->has_replicas = registers->has_replicas;
        batch->has_news = serving->has_news;
        serving->has_news = false;
        cake__cleanups_ask_page(registers, &batch->waiting);
    }
    lane->is_running = true;
    registers->pending++;
    end_all(registers, &refused, true);
    if (lane->thread != NULL) {
        registers->env->ops->lane_submit(lane->thread, &lane->work);
        return;
    }
    run_batch(lane);
    end_batch(lane);
}

int cake__serve(cake_registers_t *registers, cake__way_t way, const cake__register_head_t *head, cake_slice_t items,
                cake__answers_fn done, void *arg)
{
    cake__register_lane_t *lane = way == CAKE__WAY_READ ? &registers->serving->reader : &registers->serving->writer;
    if (registers->is_stopping || registers->node->is_preparing || lane->waiting_bytes > WAITING_BYTES)
        return registers->is_stopping ? CAKE_ECLOSED : CAKE_EBUSY;
    served_t *served = cake__malloc(registers->alloc, sizeof *served);
    if (served == NULL)
        return CAKE_ENOMEM;
    *served = (served_t){.request.items = items,
                         .set = head->configuration.set,
                         .epoch = head->configuration.epoch,
                         .target = head->target,
                         .done = done,
                         .arg = arg};
    registers->is_founder |= served->set == 0 && cake__configuration(registers)->set == 0;
    cake__buf_init(&served->request.answers, registers->alloc);
    cake__list_init(&served->request.link);
    cake__list_push_back(&lane->waiting, &served->request.link);
    lane->waiting_bytes += items.len + sizeof *served;
    registers->env->ops->defer(registers->env, &lane->start);
    return 0;
}

void cake__serving_save(cake_registers_t *registers)
{
    registers->serving->has_news = true;
    registers->env->ops->defer(registers->env, &registers->serving->writer.start);
}

/* The interval is an eighth of the age of the process. A node that restarts often then loses only a small part of each
 * run, and a node that stays up rarely writes for this purpose. */
void cake__uptime_checkpoint(cake_registers_t *registers)
{
    const cake__serving_t *serving = registers->serving;
    const uint64_t now_ms = next_ms(registers);
    const uint64_t interval_ms = cake__min_u64((now_ms - serving->disk.began_ms) / 8, CHECKPOINT_MAX_MS);
    if (now_ms - serving->uptime_saved_ms >= cake__max_u64(interval_ms, CHECKPOINT_MIN_MS))
        cake__serving_save(registers);
}

/* ---- start and end ----------------------------------------------------------------------------------------------- */

static void init_lane(cake_registers_t *registers, cake__register_lane_t *lane)
{
    lane->registers = registers;
    lane->start = CAKE_DEFERRED_INIT(start_batch, lane);
    lane->work = (cake_work_t){.run = run_batch, .done = end_batch, .arg = lane};
    cake__list_init(&lane->waiting);
    cake__list_init(&lane->batch.requests);
    cake__buf_init(&lane->batch.acceptor_status, registers->alloc);
    cake__buf_init(&lane->batch.identity, registers->alloc);
    cake__buf_init(&lane->batch.waiting.rows, registers->alloc);
}

/* A damaged index can hide a row from a lookup or a scan without any error. The acceptor would then vote as if it had
 * never accepted that row, and nothing else records which rows exist. */
static int check_storage(const cake_registers_t *registers, cake_storage_t *storage)
{
    char report[CAKE_REGISTER_MESSAGE_MAX] = "";
    const int err = storage->ops->check == NULL ? 0 : storage->ops->check(storage, report, sizeof report);
    if (err == CAKE_ECORRUPT)
        cake__log(registers->node->log, CAKE_LOG_ERROR, "%s", report);
    return err;
}

/* The first configuration of a restored cluster is stored before any other node can learn it. After a crash, the node
 * would otherwise found the same epoch again with another storage ID, and its peers would keep the first ID. */
static int found_cluster(cake_registers_t *registers)
{
    cake__register_batch_t *batch = &registers->serving->writer.batch;
    cake__registers_found(registers);
    cake__name_rows(&registers->acceptor_status, batch->rows);
    batch->now_ms = next_ms(registers);
    batch->has_news = true;
    put_acceptor_status(registers, &batch->acceptor_status);
    cake__acceptor_disk_write(&registers->serving->disk, batch);
    return batch->err;
}

int cake__serving_load(cake_registers_t *registers, cake_storage_t *storage)
{
    cake__serving_t *serving = registers->serving;
    cake__register_batch_t *batch = &serving->writer.batch;
    bool is_backup;
    init_lane(registers, &serving->reader);
    init_lane(registers, &serving->writer);
    serving->disk = (cake__acceptor_disk_t){
        .storage = storage, .alloc = registers->alloc, .run = registers->run, .began_ms = next_ms(registers)};
    const uint64_t drawn = registers->acceptor_status.storage = cake__draw_u64(registers->env) | 1;
    int err = cake__acceptor_disk_load(&serving->disk, &batch->acceptor_status, &is_backup);
    if (err == 0)
        err = check_storage(registers, storage);
    if (err == 0 && batch->acceptor_status.len > 0)
        err = get_acceptor_status(registers, cake__buf_slice(&batch->acceptor_status), is_backup);
    cake__name_rows(&registers->acceptor_status, batch->rows);
    if (err == 0)
        err = cake__registers_load_identity(registers, batch->rows);
    if (err == 0 && serving->disk.is_founder)
        err = found_cluster(registers);
    serving->serial = serving->first_serial = serving->disk.serial;
    serving->acceptor = serving->disk.acceptor;
    serving->has_news = registers->acceptor_status.storage == drawn;
    registers->highest = serving->acceptor.floor;
    registers->has_replicas = serving->disk.had_replicas;
    return err;
}

int cake__serving_start(cake_registers_t *registers)
{
    cake__serving_t *serving = registers->serving;
    cake_env_t *env = registers->env;
    const uint32_t flags = serving->disk.storage->ops->flags;
    serving->again = CAKE_TIMER_INIT(start_batch, &serving->writer);
    cake__timer_arm_ms(env, &serving->again, 0);
    if ((flags & CAKE_STORAGE_INLINE) != 0)
        return 0;
    int err = env->ops->lane_open(env, "cake-acceptor", &serving->writer.thread);
    serving->reader.thread = serving->writer.thread;
    if (err == 0 && (flags & CAKE_STORAGE_CONCURRENT_READS) != 0 &&
        env->ops->lane_open(env, "cake-asked", &serving->reader.thread) != 0)
        serving->reader.thread = serving->writer.thread;
    return err;
}

void cake__serving_stop(cake_registers_t *registers)
{
    cake__register_lane_t *lanes[] = {&registers->serving->reader, &registers->serving->writer};
    registers->env->ops->timer_cancel(registers->env, &registers->serving->again);
    for (size_t i = 0; i < CAKE_COUNT_OF(lanes); i++) {
        registers->env->ops->defer_cancel(registers->env, &lanes[i]->start);
        end_all(registers, &lanes[i]->waiting, true);
    }
}

static void close_storage(void *arg)
{
    cake_storage_close(((cake_registers_t *)arg)->serving->disk.storage);
}

static void on_ended(void *arg)
{
    ((cake_registers_t *)arg)->pending--;
}

void cake__serving_close(cake_registers_t *registers, bool closes_storage)
{
    cake__serving_t *serving = registers->serving;
    const cake_env_ops_t *ops = registers->env->ops;
    cake_lane_t *reader = serving->reader.thread, *writer = serving->writer.thread;
    if (closes_storage && writer == NULL)
        close_storage(registers);
    if (writer == NULL)
        return;
    registers->pending += 1 + closes_storage + (reader != writer);
    serving->writer.work = (cake_work_t){.run = close_storage, .done = on_ended, .arg = registers};
    if (closes_storage)
        ops->lane_submit(writer, &serving->writer.work);
    if (reader != writer)
        ops->lane_close(reader, on_ended, registers);
    ops->lane_close(writer, on_ended, registers);
}
