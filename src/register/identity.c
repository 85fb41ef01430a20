/* identity.c makes the registers a holder of the cluster's identity. */
#include "register/identity.h"

#include "register/calls.h"
#include "register/cleanups.h"
#include "register/controller.h"
#include "register/view.h"
#include "register/voters.h"
#include "store/replicas/cluster_uuid.h"

#define OWN_PREFIX   "datacake."
#define GROUP_PREFIX "datacake.groups"
#define DATABASE     GROUP_PREFIX "\0" CAKE__DATABASE_GROUP
#define SHARDS       GROUP_PREFIX "\0" CAKE__SHARD_PREFIX
#define FOUND        1 /* This result ends a scan. */

static bool has_prefix(cake_slice_t name, const char *prefix, size_t len)
{
    return name.len >= len && memcmp(name.data, prefix, len) == 0;
}

/* A name consists of a keyspace, a zero byte and a key. The library writes configurations, keyspaces of its own, and
 * the descriptors of the Redis databases and their shards. Any other descriptor is the work of a client. */
static bool is_of_client(cake_slice_t name)
{
    if (has_prefix(name, GROUP_PREFIX, sizeof GROUP_PREFIX))
        return !cake__slice_equal(name, cake__slice(DATABASE, sizeof DATABASE - 1)) &&
               !has_prefix(name, SHARDS, sizeof SHARDS - 1);
    return !has_prefix(name, "\1", 1) && !has_prefix(name, OWN_PREFIX, strlen(OWN_PREFIX));
}

static int on_row(void *arg, const cake_row_t *row)
{
    cake_registers_t *registers = arg;
    registers->was_forming = registers->acceptor_status.configuration.set == 0;
    return is_of_client(row->key) ? FOUND : 0;
}

static bool is_set_of(const cake__configuration_t *configuration, const cake__uuid_t *uuid)
{
    const cake__uuid_t implied = cake__uuid_of_set(configuration);
    return configuration->set != 0 && cake__uuid_equal(&implied, uuid);
}

void cake__registers_put_identity(const cake_registers_t *registers, cake__register_batch_t *batch)
{
    const cake__identity_t *identity = cake__identity(registers->node);
    const cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    cake__buf_clear(&batch->identity);
    batch->identity_version = cake__identity_version(registers->node);
    batch->is_set_checked = identity != NULL && acceptor_status->configuration.set != 0;
    if (identity == NULL)
        return;
    const bool is_implied = acceptor_status->configuration.set == 0 || acceptor_status->is_stopped ||
                            is_set_of(&acceptor_status->configuration, &identity->uuid);
    if (!is_implied || !cake__identity_is_plain(identity))
        cake__identity_encode(identity, &batch->identity);
}

void cake__registers_identity_written(cake_registers_t *registers, const cake__register_batch_t *batch)
{
    const cake__acceptor_disk_t *disk = &registers->serving->disk;
    const cake__identity_t *identity = cake__identity(registers->node);
    if (batch->has_news)
        cake__identity_saved(registers->node, CAKE__HOLDER_REGISTERS, batch->identity_version, batch->err);
    for (size_t i = 0; batch->err == 0 && identity != NULL && !identity->has_writes && i < disk->write_count; i++) {
        if (disk->writes[i].kind == CAKE_WRITE_PUT && is_of_client(disk->writes[i].key))
            cake__identity_note_write(registers->node);
    }
}

void cake__registers_note_set(cake_registers_t *registers)
{
    const cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    const cake__uuid_t implied =
        acceptor_status->is_stopped ? (cake__uuid_t){{0}} : cake__uuid_of_set(&acceptor_status->configuration);
    if (acceptor_status->configuration.set != 0)
        cake__identity_note_set(registers->node, &implied);
}

bool cake__registers_admit_set(cake_registers_t *registers, const cake__configuration_t *told)
{
    cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    const cake__identity_t *identity = cake__identity(registers->node);
    const cake__uuid_t implied = cake__uuid_of_set(told);
    if (identity == NULL)
        return acceptor_status->configuration.set != 0 || cake__identity_propose(registers->node, &implied);
    if (cake__uuid_equal(&implied, &identity->abandoned))
        return false;
    if (is_set_of(&acceptor_status->configuration, &identity->abandoned)) {
        cake__register_calls_on_rescue(registers);
        cake__cleanups_reset(registers);
        *acceptor_status = (cake__acceptor_status_t){.storage = cake__draw_u64(registers->env) | 1};
    }
    return true;
}

static int save(void *registers)
{
    cake__registers_note_set(registers);
    cake__serving_save(registers);
    return 0;
}

/* The rows stay until the node learns the other cluster's set, but the acceptor no longer votes. */
static int abandon(void *holder)
{
    cake_registers_t *registers = holder;
    cake__acceptor_status_t *acceptor_status = &registers->acceptor_status;
    if (acceptor_status->configuration.set == 0)
        return 0;
    acceptor_status->is_stopped = !is_set_of(&acceptor_status->configuration, &cake__identity(registers->node)->family);
    cake__links_reset(registers);
    cake__acceptor_status_changed(registers);
    return 0;
}

/* A batch that has failed may reappear after a restart, until a later one has succeeded. */
static bool is_writing(void *holder)
{
    const cake_registers_t *registers = holder;
    return registers->serving->writer.is_running || registers->serving->disk.is_dirty;
}

static bool has_majority(void *holder)
{
    const cake_registers_t *registers = holder;
    const cake__configuration_t *configuration = cake__configuration(registers);
    return configuration->set != 0 && !registers->acceptor_status.is_stopped &&
           cake__is_quorum(configuration, cake__voters_alive(registers));
}

static bool has_member(void *registers, uint16_t node_id)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    for (unsigned i = 0; i < configuration->count; i++) {
        if (configuration->voters[i].node_id == node_id)
            return true;
    }
    return false;
}

/* A stopped set has lost against an older one under version 0.3.0, so it does not identify the node's cluster. */
int cake__registers_read_identity(cake_storage_t *storage, const cake__acceptor_status_t *acceptor_status,
                                  cake__identity_t *out)
{
    const int err = cake__identity_read_meta(storage, out);
    if (err != CAKE_ENOTFOUND || acceptor_status->configuration.set == 0 || acceptor_status->is_stopped)
        return err;
    const cake__uuid_t implied = cake__uuid_of_set(&acceptor_status->configuration);
    cake__identity_init(out, &implied);
    out->is_derived = true;
    return 0;
}

int cake__registers_load_identity(cake_registers_t *registers, const char *rows)
{
    static const cake__holder_ops_t ops = {.kind = CAKE__HOLDER_REGISTERS,
                                           .extension = CAKE__REGISTERS,
                                           .name = "register storage",
                                           .save = save,
                                           .abandon = abandon,
                                           .is_writing = is_writing,
                                           .has_majority = has_majority,
                                           .has_member = has_member};
    cake_storage_t *storage = registers->serving->disk.storage;
    cake__identity_t stored = {.is_derived = false};
    const int err = cake__registers_read_identity(storage, &registers->acceptor_status, &stored);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return err;
    stored.is_derived &= registers->serving->disk.is_set_unchecked;
    const int found =
        storage->ops->scan(storage, cake__slice_str(rows), &(cake_scan_t){.keys_only = true}, on_row, registers);
    if (found != 0 && found != FOUND)
        return found;
    return cake__identity_load(registers->node, &ops, err == 0 ? &stored : NULL, found == FOUND);
}
