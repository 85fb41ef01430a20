/* simulation.h has the common parts of the targets that run a simulated cluster. */
#ifndef CAKE_FUZZ_SIMULATION_H
#define CAKE_FUZZ_SIMULATION_H

#include <stdlib.h>

#include <datacake/redis.h>

#include "base/bytes.h"
#include "resp/protocol/request.h"

/* An input reaches thousands of edges, so libFuzzer's entropic schedule would take most of the time. The cluster keeps
 * memory between inputs, so the search for leaks after each input would be as costly. */
int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    static char schedule[] = "-entropic=0", leaks[] = "-detect_leaks=0";
    static char **arguments;
    arguments = calloc((size_t)*argc + 3, sizeof *arguments);
    CAKE_ASSERT(arguments != NULL);
    memcpy(arguments, *argv, (size_t)*argc * sizeof *arguments);
    arguments[(*argc)++] = schedule;
    arguments[(*argc)++] = leaks;
    *argv = arguments;
    return 0;
}

/* ---- Redis commands ---------------------------------------------------------------------------------------------- */

#define COMMANDS_MAX 16u

/* The simulated clock stands still during a script, so no timeout would end a loop. */
static inline bool may_loop(cake_slice_t bytes)
{
    static const char *const keywords[] = {"while", "repeat", "for ", "function("};
    for (size_t i = 0; i < CAKE_COUNT_OF(keywords); i++)
        if (memmem(bytes.data, bytes.len, keywords[i], strlen(keywords[i])) != NULL)
            return true;
    return false;
}

static inline void on_commands_done(int err, cake_slice_t replies, void *is_done)
{
    *(bool *)is_done = true;
}

/* Starts the commands of a client, which are in RESP or one in each line. After 0, *is_done is set later. */
static inline int start_commands(cake_redis_t *port, unsigned db, cake_slice_t text, bool *is_done)
{
    static const cake__resp_limits_t limits = {.argc = 100, .arg_bytes = 4096, .bytes = 8192};
    cake__resp_request_t requests[COMMANDS_MAX];
    cake_redis_command_t commands[COMMANDS_MAX];
    cake_redis_batch_t batch = {.size = sizeof batch, .db = db, .commands = commands};
    size_t count = 0;
    for (size_t at = 0, used = 0; count < COMMANDS_MAX && at < text.len; at += used) {
        cake__resp_request_t *request = &requests[count++];
        *request = (cake__resp_request_t){.alloc = &cake__libc_alloc};
        if (cake__resp_read(request, &limits, cake__slice((const uint8_t *)text.data + at, text.len - at), &used) != 0)
            break;
        commands[batch.count] = (cake_redis_command_t){request->argv, request->argc};
        batch.count += cake_redis_is_batchable(&commands[batch.count]);
    }
    *is_done = false;
    const int err = cake_redis_run_async(port, &batch, on_commands_done, is_done);
    while (count > 0)
        cake__resp_free(&requests[--count]);
    return err;
}

/* ---- Damaged messages -------------------------------------------------------------------------------------------- */

#define SKIPS_MAX 8u

/* An input can describe the damage to a real message, so that the corpus needs no knowledge of the formats:
 *
 *     damage   number of messages to skip u8, change of the length i8, mask for an exclusive or */
typedef struct {
    bool is_pending;
    unsigned skips;
    int growth;
    cake_slice_t mask;
} damage_t;

static inline damage_t read_damage(cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    damage_t damage = {.is_pending = true, .skips = cake__get_u8(&reader) % SKIPS_MAX};
    damage.growth = (int)(cake__get_u8(&reader) ^ 0x80u) - 0x80;
    damage.mask = cake__slice(reader.at, cake__reader_left(&reader));
    return damage;
}

/* Only one message is damaged. */
static inline void apply_damage(damage_t *damage, cake__buf_t *message)
{
    if (!damage->is_pending || damage->skips-- > 0)
        return;
    damage->is_pending = false;
    for (int i = 0; i < damage->growth; i++)
        cake__put_u8(message, 0);
    if (damage->growth < 0)
        message->len -= cake__min_u64(message->len, (size_t)-damage->growth);
    for (size_t i = 0; i < message->len && i < damage->mask.len; i++)
        message->data[i] ^= ((const uint8_t *)damage->mask.data)[i];
}

#endif
