#include "migration/scanner.h"

#include "redis_client/keys.h"

typedef struct scanner {
    follower_t *follower;
    source_t *source;
    uint64_t *bytes;
    cake_rdb_writer_t *writer;
    key_page_t page;
} scanner_t;

static int write_output(void *arg, const void *data, size_t len)
{
    const scanner_t *scanner = arg;
    *scanner->bytes += len;
    return replica_append_snapshot(scanner->source->replica, data, len, scanner->source->link.problem) ? 0
                                                                                                       : CAKE_ECANCELED;
}

static bool scan_key(scanner_t *scanner, cake_rdb_record_t *key, const redisReply *dump)
{
    redis_link_t *source = &scanner->source->link;
    if (dump->type == REDIS_REPLY_NIL)
        return true;
    if (dump->type == REDIS_REPLY_ERROR)
        return link_refused(source, dump);
    int err = cake_rdb_dump_type(reply_bytes(dump), &key->type);
    if (err == 0)
        err = cake_rdb_write_dump(scanner->writer, key, reply_bytes(dump));
    if (err == 0 && key->type == CAKE_RDB_STREAM)
        follower_note_stream(scanner->follower, key->db, key->name);
    if (err != 0 && err != CAKE_ECANCELED)
        problem_set(source->problem, PROBLEM_FATAL,
                    "cannot decode the dump of key %s in database %u: %s; if the key has the type of a module, delete "
                    "or convert it in the source",
                    QUOTED(key->name), key->db, cake_strerror(err));
    return err == 0;
}

static bool scan_batch(scanner_t *scanner, unsigned db)
{
    redis_link_t *source = &scanner->source->link;
    const probed_key_t *keys = scanner->page.keys + scanner->page.next;
    const size_t count = page_batch_size(&scanner->page);
    scanner->page.next += count;
    link_queue(source, WORDS(WORD("MULTI")));
    for (size_t i = 0; i < count; i++)
        key_queue_read(source, &keys[i], scanner->follower->sources->is_old ? "PTTL" : "PEXPIRETIME", VALUE_DUMP);
    link_queue(source, WORDS(WORD("TIME")));
    if (!keys_execute(source, 2 * count + 1))
        return false;
    const uint64_t base_ms = scanner->follower->sources->is_old ? reply_time_ms(reply_at(source->reply, 2 * count)) : 0;
    for (size_t i = 0; i < count; i++) {
        const long long expiry = reply_at(source->reply, 2 * i)->integer;
        cake_rdb_record_t key = {.kind = CAKE_RDB_KEY,
                                 .name = keys[i].name,
                                 .db = db,
                                 .expires_ms = expiry < 0 ? 0 : base_ms + (uint64_t)expiry};
        if (!scan_key(scanner, &key, reply_at(source->reply, 2 * i + 1)))
            return false;
    }
    return true;
}

static bool scan_db(scanner_t *scanner, unsigned db)
{
    follower_t *follower = scanner->follower;
    redis_link_t *source = &scanner->source->link;
    key_page_t *page = &scanner->page;
    uint64_t cursor = 0;
    if (!link_call(source, WORDS(WORD("SELECT"), NUMBER(db))))
        return false;
    do {
        if (!follower->poll(follower->arg) || !keys_scan(source, &cursor, WORD("*"), page) ||
            !keys_probe(source, page->keys, page->count, true))
            return false;
        while (page->next < page->count)
            if (!scan_batch(scanner, db))
                return false;
    } while (cursor != 0);
    return true;
}

bool scanner_run(follower_t *follower, source_t *source, uint64_t *bytes)
{
    scanner_t scanner = {.follower = follower, .source = source, .bytes = bytes};
    *bytes = 0;
    if (cake_rdb_writer_open(write_output, &scanner, CAKE_RDB_REDIS, NULL, &scanner.writer) != 0)
        return problem_no_memory(source->link.problem);
    bool is_ok = true;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX && is_ok; db++)
        is_ok = (follower->used_dbs >> db & 1) == 0 || scan_db(&scanner, db);
    const int err = is_ok ? cake_rdb_write(scanner.writer, &(cake_rdb_record_t){.kind = CAKE_RDB_END}) : CAKE_ECANCELED;
    cake_rdb_writer_close(scanner.writer);
    page_free(&scanner.page);
    return err == 0 || (err != CAKE_ECANCELED && problem_no_memory(source->link.problem));
}
