/* world.c: rows and configurations by their numbers, and the network. */
#include "paxos/model/world.h"

#include "base/map.h"

#include <inttypes.h>
#include <stdio.h>

#define ROWS_MAX 8192u

bool is_traced;

static known_row_t rows[ROWS_MAX];
static uint64_t row_hashes[ROWS_MAX];
static row_id_t row_count;
static uint8_t row_bytes[ROWS_MAX * 1024];
static size_t row_bytes_len;
static cake__configuration_t configurations[EPOCHS_MAX];

void world_init(world_t *world, unsigned acceptors)
{
    memset(world, 0, offsetof(world_t, ops));
    row_count = 1;
    row_bytes_len = 0;
    rows[0].is.is_deleted = true;
    world->epoch = 1;
    configurations[1] = (cake__configuration_t){.set = 1, .epoch = 1, .old = (1u << acceptors) - 1, .count = acceptors};
    for (unsigned i = 0; i < acceptors; i++)
        configurations[1].voters[i] = (cake__voter_entry_t){(uint16_t)(i + 1), 1, 1};
    for (unsigned i = 0; i < NODES; i++) {
        world->nodes[i].run = i + 1;
        world->nodes[i].epoch = 1;
    }
    for (unsigned i = 0; i < acceptors; i++)
        world->acceptors[i].epoch = world->acceptors[i].since = 1;
}

const known_row_t *row_at(uint64_t id)
{
    return &rows[id];
}

row_id_t row_id(cake_slice_t bytes, row_id_t base)
{
    const uint64_t hash = cake__hash_bytes(bytes.data, bytes.len) + base;
    for (row_id_t id = 1; id < row_count; id++)
        if (row_hashes[id] == hash)
            return id;
    CAKE_ASSERT(row_count < ROWS_MAX && row_bytes_len + bytes.len <= sizeof row_bytes);
    known_row_t *row = &rows[row_count];
    row->bytes = cake__slice(memcpy(row_bytes + row_bytes_len, bytes.data, bytes.len), bytes.len);
    row->base = base;
    row_bytes_len += bytes.len;
    const bool is_read = cake__paxos_row_read(row->bytes, &row->is);
    CAKE_ASSERT(is_read);
    row_hashes[row_count] = hash;
    return row_count++;
}

uint64_t value_of(uint64_t row)
{
    const cake_slice_t text = rows[row].is.value;
    uint64_t value = 0;
    for (size_t i = 0; i < text.len; i++)
        value = 10 * value + (uint64_t)(((const char *)text.data)[i] - '0');
    return value;
}

cake__configuration_t *configuration_at(uint64_t epoch)
{
    return &configurations[epoch];
}

int voter_in(uint64_t epoch, unsigned acceptor)
{
    return cake__voter_find(&configurations[epoch], (uint16_t)(acceptor + 1), 1);
}

/* ---- the network ------------------------------------------------------------------------------------------------- */

void post(world_t *world, message_t message)
{
    if (world->message_count < MESSAGES_MAX)
        world->messages[world->message_count++] = message;
}

void post_to(world_t *world, cake__voters_t voters, message_t message)
{
    for (unsigned i = 0; voters >> i != 0; i++) {
        message.acceptor = (uint8_t)(configurations[message.epoch].voters[i].node_id - 1);
        if ((voters >> i & 1) != 0)
            post(world, message);
    }
}

message_t take_message(world_t *world, unsigned at)
{
    const message_t message = world->messages[at];
    world->messages[at] = world->messages[--world->message_count];
    return message;
}

static void trace(const message_t *message)
{
    static const char *const kinds[] = {"ask", "prepare", "accept", "collect", "list", "copy", "letter", "result"};
    static const char *const verdicts[] = {"->", "<- yes", "<- no", "<- later epoch"};
    const cake__paxos_row_t *row = &rows[message->row].is;
    printf("epoch %u node %u %s %s acceptor %u: call %u, ballot %" PRIu64 ".%" PRIu64 ", row %" PRIu64 ".%" PRIu64
           " = %" PRIx64 " top %" PRIu64 ", floor %" PRIu64 ", gone %" PRIu64 "\n",
           message->epoch, message->node, kinds[message->kind], verdicts[message->verdict], message->acceptor,
           message->call, message->ballot.number, message->ballot.run, row->ballot.number, row->ballot.run,
           value_of(message->row), row->top, message->floor, message->gone);
}

void deliver(world_t *world, const message_t *message, bool write_fails)
{
    if (is_traced)
        trace(message);
    if (message->verdict == QUESTION && message->kind < LETTER)
        acceptor_receive(world, message, write_fails);
    else if (message->kind == LIST || message->kind == COPY)
        mover_receive(world, message);
    else
        node_receive(world, message);
}
