#include "types/engine/moved_keys.h"

#include <datacake/key.h>

#define KEPT_MS   600000u
#define LOG_BYTES (1u << 20)

static void lose_until(cake__moved_keys_t *moved, uint64_t ms)
{
    moved->lost_ms = cake__max_u64(moved->lost_ms, ms);
}

static void drop_older_half(cake__moved_keys_t *moved)
{
    cake__buf_t *log = &moved->log;
    cake__reader_t reader = cake__reader(log->data, log->len);
    while (cake__reader_left(&reader) > log->len / 2) {
        lose_until(moved, cake__get_u64(&reader));
        (void)cake__get_string(&reader, CAKE_KEY_MAX);
    }
    const size_t kept = cake__reader_left(&reader);
    memmove(log->data, log->data + log->len - kept, kept);
    log->len = kept;
}

/* A command that writes many elements of a key needs only one entry. */
static bool is_last_entry(const cake__moved_keys_t *moved, cake_slice_t key)
{
    if (moved->last_at >= moved->log.len)
        return false;
    cake__reader_t reader = cake__reader(moved->log.data + moved->last_at, moved->log.len - moved->last_at);
    return cake__get_u64(&reader) == moved->scanned_ms &&
           cake__slice_equal(cake__get_string(&reader, CAKE_KEY_MAX), key);
}

void cake__moved_keys_add(cake__moved_keys_t *moved, cake_slice_t key)
{
    if (moved->scanned_ms == 0 || is_last_entry(moved, key))
        return;
    if (moved->log.len >= LOG_BYTES)
        drop_older_half(moved);
    moved->last_at = moved->log.len;
    cake__put_u64(&moved->log, moved->scanned_ms);
    cake__put_string(&moved->log, key);
    if (moved->log.err != 0)
        cake__moved_keys_drop(moved);
}

void cake__moved_keys_drop(cake__moved_keys_t *moved)
{
    lose_until(moved, moved->scanned_ms);
    cake__buf_free(&moved->log);
    moved->scanned_ms = 0;
}

void cake__moved_keys_trim(cake__moved_keys_t *moved, uint64_t now_ms)
{
    if (moved->scanned_ms != 0 && now_ms > moved->scanned_ms + KEPT_MS)
        cake__moved_keys_drop(moved);
}

void cake__moved_keys_after_page(cake__moved_keys_t *moved, uint64_t now_ms, uint64_t since_ms, cake__moved_key_fn fn,
                                 void *arg)
{
    if (since_ms == 0) {
        moved->scanned_ms = cake__max_u64(moved->scanned_ms, now_ms);
        return;
    }
    for (cake__reader_t reader = cake__reader(moved->log.data, moved->log.len); cake__reader_left(&reader) > 0;) {
        const uint64_t moved_ms = cake__get_u64(&reader);
        const cake_slice_t key = cake__get_string(&reader, CAKE_KEY_MAX);
        if (moved_ms >= since_ms)
            fn(arg, key);
    }
}
