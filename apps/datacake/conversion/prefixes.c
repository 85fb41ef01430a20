#include "conversion/prefixes.h"

#include "conversion/reader.h"

#include <stdlib.h>

typedef struct prefix_search {
    const redis_modes_t *modes;
    port_t port;
    const char *prefixes[REDIS_PREFIXES_MAX]; /* These are the new prefixes. */
    size_t prefix_count;
} prefix_search_t;

/* The prefixes point into `words` afterward. */
static bool split_prefixes(prefix_search_t *search, char *words)
{
    char *rest;
    for (const char *word = strtok_r(words, " ", &rest); word != NULL; word = strtok_r(NULL, " ", &rest)) {
        if (search->prefix_count == REDIS_PREFIXES_MAX)
            return problem_set(search->port.problem, PROBLEM_FATAL, "redis-strong accepts at most %u prefixes",
                               REDIS_PREFIXES_MAX);
        search->prefixes[search->prefix_count++] = word;
    }
    return true;
}

/* The list of the registers also has the names of deleted keys. */
static bool check_page(void *arg, stored_key_t *keys, size_t count)
{
    prefix_search_t *search = arg;
    size_t affected = 0;
    for (size_t i = 0; i < count; i++) {
        if (key_has_prefix(keys[i].name, search->prefixes, search->prefix_count) !=
            redis_modes_has_strong_prefix(search->modes, keys[i].name))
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
    prefix_search_t search = {modes, {host->node->redis, .is_stopping = host->is_stopping, problem}};
    char *words = strdup(prefixes);
    if (words == NULL)
        return problem_no_memory(problem);
    bool is_fit = split_prefixes(&search, words) && conversion_catch_up(host, problem);
    for (const cake_redis_db_t *db = modes->dbs; is_fit && db < modes->dbs + modes->db_count; db++) {
        search.port.db = db->number;
        const key_source_t source = running_source(modes, host->node->registers, &search.port);
        is_fit = redis_modes_is_consistent(modes, db) ? check_converted(host, db->number, problem)
                                                      : db->is_strong || walk_keys(&source, check_page, &search);
    }
    port_free(&search.port);
    free(words);
    return is_fit;
}
