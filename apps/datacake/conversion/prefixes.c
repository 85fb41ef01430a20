#include "conversion/prefixes.h"

#include "conversion/reader.h"

typedef struct prefix_search {
    const redis_modes_t *modes;
    const char *prefixes;
    port_t port;
} prefix_search_t;

static bool has_prefix(const char *prefixes, cake_slice_t key)
{
    for (size_t len; (len = strcspn(prefixes += strspn(prefixes, " "), " ")) > 0; prefixes += len) {
        if (key.len >= len && memcmp(key.data, prefixes, len) == 0)
            return true;
    }
    return false;
}

/* The list of the registers also has the names of deleted keys. */
static bool check_page(void *arg, stored_key_t *keys, size_t count)
{
    prefix_search_t *search = arg;
    size_t affected = 0;
    for (size_t i = 0; i < count; i++) {
        if (has_prefix(search->prefixes, keys[i].name) != redis_modes_has_strong_prefix(search->modes, keys[i].name))
            keys[affected++] = keys[i];
    }
    bool is_fit = probe_keys(&search->port, keys, affected);
    for (size_t i = 0; is_fit && i < affected; i++)
        is_fit = !keys[i].exists ||
                 problem_set(search->port.problem, PROBLEM_FATAL,
                             "the change would hide the key %s of database %u; delete the keys with that prefix, or "
                             "make the database consistent first",
                             QUOTED(keys[i].name), search->port.db);
    return is_fit;
}

/* A conversion moves the strong keys that the current prefixes select. */
static bool check_converted(const conversion_host_t *host, unsigned db, problem_t *problem)
{
    unfinished_conversion_t unfinished;
    return conversion_find_unfinished(host, db, &unfinished, problem) &&
           (unfinished.mode == NULL ||
            problem_set(problem, PROBLEM_FATAL,
                        "database %u has not finished a change of its mode; first run: datacake config set db.%u MODE",
                        db, db));
}

bool prefixes_check(const conversion_host_t *host, const char *prefixes, problem_t *problem)
{
    const redis_modes_t *modes = host->node->redis_modes;
    prefix_search_t search = {modes, prefixes, {host->node->redis, .is_stopping = host->is_stopping, problem}};
    bool is_fit = conversion_catch_up(host, problem);
    for (const cake_redis_db_t *db = modes->dbs; is_fit && db < modes->dbs + modes->db_count; db++) {
        search.port.db = db->number;
        const key_source_t source = running_source(modes, host->node->registers, &search.port);
        is_fit = redis_modes_is_consistent(modes, db) ? check_converted(host, db->number, problem)
                                                      : db->is_strong || walk_keys(&source, check_page, &search);
    }
    port_free(&search.port);
    return is_fit;
}
