/* wire.c: see wire.h. */
#include "register/wire.h"

#include <datacake/registers.h>

#define FORMAT 1u

static void check(cake__reader_t *reader, bool is_sound)
{
    if (!is_sound)
        reader->err = CAKE_EPARSE;
}

static bool has_more(const cake__reader_t *reader)
{
    return reader->err == 0 && cake__reader_left(reader) > 0;
}

static bool is_number(uint64_t number)
{
    return number < 2 * CAKE__PAXOS_CLOCK;
}

void cake__put_progress(cake__buf_t *out, const cake__progress_t *progress)
{
    cake__put_u64(out, progress->storage);
    cake__put_u64(out, progress->run);
    cake__put_u64(out, progress->serial);
}

cake__progress_t cake__get_progress(cake__reader_t *reader)
{
    cake__progress_t progress = {.storage = cake__get_u64(reader)};
    progress.run = cake__get_u64(reader);
    progress.serial = cake__get_u64(reader);
    return progress;
}

void cake__put_register_head(cake__buf_t *out, const cake__register_head_t *head)
{
    cake__put_u8(out, FORMAT);
    cake__put_u16(out, head->node_id);
    cake__put_u32(out, head->process);
    cake__put_progress(out, &head->own);
    cake__put_u64(out, head->first_serial);
    cake__put_progress(out, &head->yours);
    cake__put_u64(out, head->target);
    cake__put_u64(out, head->highest);
    cake__put_u8(out, head->is_refusal);
    cake__put_configuration(out, &head->configuration);
}

void cake__get_register_head(cake__reader_t *reader, cake__register_head_t *out)
{
    check(reader, cake__get_u8(reader) == FORMAT);
    out->node_id = cake__get_u16(reader);
    out->process = cake__get_u32(reader);
    out->own = cake__get_progress(reader);
    out->first_serial = cake__get_u64(reader);
    out->yours = cake__get_progress(reader);
    out->target = cake__get_u64(reader);
    out->highest = cake__get_u64(reader);
    out->is_refusal = cake__get_u8(reader) != 0;
    cake__get_configuration(reader, &out->configuration);
    check(reader, out->node_id != 0 && is_number(out->highest));
}

void cake__put_register_item(cake__buf_t *out, const cake__register_item_t *item)
{
    cake__put_u8(out, (uint8_t)item->kind);
    cake__put_string(out, item->name);
    if (item->kind == CAKE__ITEM_ASK)
        return;
    cake__put_ballot(out, item->ballot);
    cake__put_string(out, item->row);
}

bool cake__get_register_item(cake__reader_t *reader, cake__register_item_t *out)
{
    if (!has_more(reader))
        return false;
    *out = (cake__register_item_t){.kind = cake__get_u8(reader)};
    out->name = cake__get_string(reader, CAKE__NAME_MAX);
    if (out->kind != CAKE__ITEM_ASK) {
        out->ballot = cake__get_ballot(reader);
        out->row = cake__get_string(reader, 2 * CAKE_REGISTER_VALUE_MAX);
    }
    cake__paxos_row_t row;
    bool has_row = out->kind == CAKE__ITEM_ACCEPT || out->kind == CAKE__ITEM_COPY;
    check(reader, out->kind < CAKE__ITEM_KINDS && (out->name.len > 0 || out->kind >= CAKE__ITEM_RAISE) &&
                      is_number(out->ballot.number) && (out->kind != CAKE__ITEM_RAISE || is_number(out->ballot.run)) &&
                      has_row == (out->row.len > 0) && cake__paxos_row_read(out->row, &row));
    return reader->err == 0;
}

void cake__put_register_answer(cake__buf_t *out, const cake__register_answer_t *answer)
{
    cake__put_u8(out, (uint8_t)answer->verdict);
    cake__put_u64(out, answer->floor);
    cake__put_u64(out, answer->gone);
    cake__put_string(out, answer->row);
}

cake__register_answer_t cake__get_register_answer(cake__reader_t *reader)
{
    cake__register_answer_t answer = {.verdict = cake__get_u8(reader)};
    answer.floor = cake__get_u64(reader);
    answer.gone = cake__get_u64(reader);
    answer.row = cake__get_string(reader, SIZE_MAX);
    check(reader, answer.verdict < CAKE__VERDICTS && is_number(answer.floor | answer.gone));
    return reader->err == 0 ? answer : (cake__register_answer_t){.verdict = CAKE__SAYS_NOT_NOW};
}

void cake__put_letter(cake__buf_t *out, const cake__letter_t *letter)
{
    const cake__paxos_change_t *change = &letter->change;
    cake__put_u64(out, letter->ticket);
    cake__put_u8(out, letter->is_result);
    cake__put_string(out, change->value);
    cake__put_varint(out, (uint64_t)change->number);
    if (letter->is_result) {
        cake__put_u8(out, (uint8_t)-change->outcome.err);
        cake__put_u8(out, change->was_sent);
        cake__put_u8(out, letter->is_alone);
        cake__put_u64(out, change->outcome.version);
        cake__put_varint(out, (uint64_t)change->outcome.number);
        return;
    }
    const uint8_t kinds[] = {change->verb, change->condition, change->twins, change->keeps_lease};
    cake__put_string(out, letter->name);
    cake__put_varint(out, letter->timeout_ms);
    cake__put_bytes(out, kinds, sizeof kinds);
    cake__put_bytes(out, change->id, sizeof change->id);
    cake__put_u64(out, change->since);
    cake__put_u64(out, change->expected);
    cake__put_varint(out, change->ttl_ms);
}

bool cake__get_letter(cake__reader_t *reader, cake__letter_t *out)
{
    if (!has_more(reader))
        return false;
    *out = (cake__letter_t){.ticket = cake__get_u64(reader)};
    cake__paxos_change_t *change = &out->change;
    out->is_result = cake__get_u8(reader) != 0;
    change->value = cake__get_string(reader, CAKE_REGISTER_VALUE_MAX);
    change->number = (int64_t)cake__get_varint(reader);
    if (out->is_result) {
        change->outcome.err = -(int)cake__get_u8(reader);
        change->was_sent = cake__get_u8(reader) != 0;
        out->is_alone = cake__get_u8(reader) != 0;
        change->outcome.version = cake__get_u64(reader);
        change->outcome.number = (int64_t)cake__get_varint(reader);
        check(reader, is_number(change->outcome.version));
        return reader->err == 0;
    }
    out->name = cake__get_string(reader, CAKE__NAME_MAX);
    out->timeout_ms = cake__get_varint(reader);
    change->verb = cake__get_u8(reader);
    change->condition = cake__get_u8(reader);
    change->twins = cake__get_u8(reader);
    change->keeps_lease = cake__get_u8(reader) != 0;
    const uint8_t *id = cake__get_bytes(reader, sizeof change->id);
    if (id != NULL)
        memcpy(change->id, id, sizeof change->id);
    change->since = cake__get_u64(reader);
    change->expected = cake__get_u64(reader);
    change->ttl_ms = cake__get_varint(reader);
    check(reader, out->name.len > 0 && change->verb < CAKE__PAXOS_VERBS && change->condition < CAKE__PAXOS_CONDITIONS &&
                      change->twins < CAKE__TWINS_KINDS && is_number(change->since) &&
                      change->ttl_ms <= CAKE_TTL_MAX_MS);
    return reader->err == 0;
}
