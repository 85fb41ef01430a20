/* reply_values.c finds the large strings that the replies of a request repeat, so that the log can leave them out
 * (group/executor/references.h). A string qualifies if no earlier command of the request has changed it.
 *
 * The name of a string is its database as one byte, its version as 8 bytes, and its key. */
#include <stdio.h>

#include "group/executor/references.h"
#include "resp/modes/consistent/leader/runner.h"

#define VALUE_SHARE 8192u      /* The log keeps a string of up to this fraction of an entry, which is 1 KiB. */
#define SLOW_BYTES  (2u << 20) /* A follower copies more bytes than these on a worker. */
#define HEAD_BYTES  (1 + sizeof(uint64_t))

/* In runner->values, the key follows this struct. */
typedef struct {
    size_t offset; /* The reply begins at this offset of session.out. Later, the value begins there in `replies`. */
    size_t len;
    size_t key_len;
    uint8_t head[HEAD_BYTES];
} value_t;

static value_t read_value(const cake__buf_t *values, size_t at)
{
    value_t value;
    memcpy(&value, values->data + at, sizeof value);
    return value;
}

/* If one of these commands replies with a string, that string is the whole earlier value of its key. */
static bool returns_value(const cake__resp_call_t *call)
{
    static const char *const names[] = {"get", "getdel", "getex", "getset", "set", NULL};
    return cake__arg_index(call->argv[0], names) >= 0;
}

void cake__reply_values_note(cake__runner_t *runner, const cake__resp_call_t *call, const cake__object_t *object)
{
    const cake__direct_t *direct = &runner->direct;
    if (object->kind != CAKE__KEY_STRING || cake__object_string(object).len <= runner->entry_bytes / VALUE_SHARE ||
        !runner->may_refer || call->reply.out != &runner->session.out || !returns_value(call))
        return;
    /* A change within the current unit has no version yet, and a key that has just moved here keeps its old one. */
    if (direct->effects.bytes.len > direct->command_start ||
        runner->shard_state.stored.arrival_version > runner->entry_version ||
        cake__dataset_change_since(direct->dataset, direct->db, call->argv[1], runner->entry_version, true) !=
            CAKE__KEY_UNCHANGED)
        return;
    value_t value = {
        runner->session.out.len, cake__object_string(object).len, call->argv[1].len, {(uint8_t)direct->db}};
    const size_t len = runner->values.len;
    cake__store_le(value.head + 1, object->version, sizeof(uint64_t));
    cake__put_bytes(&runner->values, &value, sizeof value);
    cake__put_bytes(&runner->values, call->argv[1].data, call->argv[1].len);
    (void)cake__buf_keep(&runner->values, len);
}

size_t cake__reply_values_keep(cake__runner_t *runner, size_t reply_offset)
{
    const cake_slice_t reply = cake__buf_slice(&runner->session.out);
    cake__buf_t *values = &runner->values;
    size_t bytes = 0;
    while (runner->kept_values_len < values->len) {
        const size_t at = runner->kept_values_len;
        value_t value = read_value(values, at);
        char header[32];
        const size_t header_len = (size_t)snprintf(header, sizeof header, "$%zu\r\n", value.len);
        if (value.offset + header_len + value.len > reply.len ||
            memcmp((const uint8_t *)reply.data + value.offset, header, header_len) != 0)
            value.len = 0;
        value.offset += reply_offset + header_len;
        memcpy(values->data + at, &value, sizeof value);
        runner->kept_values_len += sizeof value + value.key_len;
        bytes += value.len;
    }
    return bytes;
}

bool cake__reply_values_report(cake__runner_t *runner, const cake__execution_t *execution, size_t replies_offset)
{
    for (size_t at = 0; at < runner->kept_values_len;) {
        const value_t value = read_value(&runner->values, at);
        const cake_slice_t name[] = {cake__slice(value.head, sizeof value.head),
                                     cake__slice(runner->values.data + at + sizeof value, value.key_len)};
        if (value.len > 0)
            cake__reference_add(execution, replies_offset + value.offset, value.len, name);
        runner->referred_bytes += value.len;
        at += sizeof value + value.key_len;
    }
    return runner->referred_bytes > SLOW_BYTES;
}

int cake__reply_value_find(const cake__dataset_t *dataset, cake_slice_t name, cake_output_t *out)
{
    cake__reader_t reader = cake__reader(name.data, name.len);
    const unsigned db = cake__get_u8(&reader);
    const uint64_t version = cake__get_u64(&reader);
    const cake__object_t *object = reader.err != 0 || db >= CAKE_REDIS_DBS_MAX
                                       ? NULL
                                       : cake__dataset_find(dataset, db, cake__group_get_rest(&reader));
    if (object == NULL || object->kind != CAKE__KEY_STRING || object->version != version)
        return CAKE_ENOTFOUND;
    return cake_output_write(out, cake__object_string(object).data, cake__object_string(object).len);
}
