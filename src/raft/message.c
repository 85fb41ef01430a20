#include "raft/message.h"

#define NUMBER_MAX (UINT64_MAX / 2) /* Terms and indexes up to this limit can be incremented without overflow. */

static uint64_t decode_number(cake__reader_t *reader, uint64_t max)
{
    const uint64_t number = cake__get_varint(reader);
    if (number <= max)
        return number;
    reader->err = CAKE_EPARSE;
    return 0;
}

void cake__raft_entry_encode(const cake__raft_entry_t *entry, cake__buf_t *out)
{
    cake__put_varint(out, entry->term);
    cake__put_varint(out, entry->kind);
    cake__put_string(out, entry->data);
}

void cake__raft_entry_decode(cake__reader_t *reader, cake__raft_entry_t *out)
{
    *out = (cake__raft_entry_t){.term = decode_number(reader, NUMBER_MAX)};
    out->kind = (cake__raft_entry_kind_t)decode_number(reader, CAKE__RAFT_CONFIG);
    out->data = cake__get_string(reader, UINT32_MAX);
    if (out->kind != CAKE__RAFT_CONFIG || reader->err != 0)
        return;
    cake__raft_config_t config;
    cake__reader_t data = cake__reader(out->data.data, out->data.len);
    cake__raft_config_decode(&data, &config);
    if (!cake__reader_done(&data))
        reader->err = CAKE_EPARSE;
}

void cake__raft_snapshot_encode(const cake__raft_snapshot_t *snapshot, cake__buf_t *out)
{
    cake__put_varint(out, snapshot->index);
    cake__put_varint(out, snapshot->term);
    cake__put_varint(out, snapshot->chunk_count);
    cake__raft_config_encode(&snapshot->config, out);
}

void cake__raft_snapshot_decode(cake__reader_t *reader, cake__raft_snapshot_t *out)
{
    out->index = decode_number(reader, NUMBER_MAX);
    out->term = decode_number(reader, NUMBER_MAX);
    out->chunk_count = decode_number(reader, UINT32_MAX);
    cake__raft_config_decode(reader, &out->config);
}

void cake__raft_message_encode(const cake__raft_message_t *message, cake__buf_t *out)
{
    const uint64_t numbers[] = {message->kind,   message->is_rejected, message->from,     message->to,
                                message->term,   message->index,       message->log_term, message->hint,
                                message->commit, message->round,       message->chunk,    message->entry_count};
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(out, numbers[i]);
    for (size_t i = 0; i < message->entry_count; i++)
        cake__raft_entry_encode(&message->entries[i], out);
    if (message->kind == CAKE__RAFT_INSTALL_SNAPSHOT) {
        cake__raft_snapshot_encode(message->snapshot, out);
        cake__put_string(out, message->chunk_data);
    }
}

/* Terms never decrease along a log, and never exceed the sender's term. Elections rely on both properties. */
static bool has_ordered_terms(const cake__raft_message_t *message)
{
    uint64_t term = message->snapshot != NULL ? message->snapshot->term : message->log_term;
    for (size_t i = 0; i < message->entry_count; i++) {
        if (message->entries[i].term < term)
            return false;
        term = message->entries[i].term;
    }
    return term <= message->term;
}

void cake__raft_message_decode(cake__reader_t *reader, cake__raft_decoded_t *out)
{
    cake__raft_message_t *message = &out->message;
    uint64_t *const numbers[] = {&message->from, &message->to,     &message->term,  &message->index, &message->log_term,
                                 &message->hint, &message->commit, &message->round, &message->chunk};
    *message = (cake__raft_message_t){.entries = out->entries};
    message->kind = (cake__raft_message_kind_t)decode_number(reader, CAKE__RAFT_TIMEOUT_NOW);
    message->is_rejected = decode_number(reader, 1) != 0;
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        *numbers[i] = decode_number(reader, NUMBER_MAX);
    message->entry_count = (size_t)decode_number(reader, CAKE__RAFT_MESSAGE_ENTRIES);
    for (size_t i = 0; i < message->entry_count; i++)
        cake__raft_entry_decode(reader, &out->entries[i]);
    if (message->kind == CAKE__RAFT_INSTALL_SNAPSHOT) {
        cake__raft_snapshot_decode(reader, &out->snapshot);
        message->snapshot = &out->snapshot;
        message->chunk_data = cake__get_string(reader, UINT32_MAX);
    }
    if (!has_ordered_terms(message))
        reader->err = CAKE_EPARSE;
}
