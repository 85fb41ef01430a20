#include "cli/restore_journal.h"

#include <stdio.h>
#include <stdlib.h>

#include <xxhash.h>

#define ENTRY_BYTES  17u
#define ATTEMPTS_MAX 100u /* Each conflict means that another restore has made progress. */

static const char *hash_name(cake_slice_t name, uint64_t seed, char out[ENTRY_BYTES])
{
    snprintf(out, ENTRY_BYTES, "%016llx", (unsigned long long)XXH64(name.data, name.len, seed));
    return out;
}

/* A keyspace can have a key of each type under one name. */
static const char *entry_of(const key_batch_t *batch, size_t index, char out[ENTRY_BYTES])
{
    return hash_name(batch_name(batch, index), batch->keys[index].type, out);
}

static bool takes_several_writes(const destination_t *destination, size_t index)
{
    const batch_key_t *key = &destination->batch.keys[index];
    return destination->merges && (key->type != CAKE_RDB_STRING || key->is_counter);
}

bool journal_concerns(const destination_t *destination, size_t index)
{
    return takes_several_writes(destination, index) &&
           (!destination->batch.keys[index].exists || destination->replaces);
}

void journal_init(restore_journal_t *journal, const destination_t *destination, const char *target)
{
    *journal = (restore_journal_t){destination};
    (void)hash_name(cake_slice_str(target), 0, journal->key);
}

void journal_close(restore_journal_t *journal)
{
    client_close(journal->client);
    json_decref(journal->entries);
}

/* The statuses 404 and 412 are no errors. Call response_free in any case. */
static int request(restore_journal_t *journal, const char *method, const char *body, response_t *response)
{
    const args_t *args = journal->destination->args;
    char path[sizeof "/registers/" JOURNAL_KEYSPACE + ENTRY_BYTES], condition[48];
    *response = (response_t){0};
    const int status = journal->client == NULL ? client_from_args(args, &journal->client) : 0;
    if (status != 0)
        return status;
    snprintf(path, sizeof path, "/registers/" JOURNAL_KEYSPACE "/%s", journal->key);
    snprintf(condition, sizeof condition, "If-Match: \"%llu\"\r\n", (unsigned long long)journal->version);
    client_set_headers(journal->client, strcmp(method, "GET") == 0 ? NULL
                                        : journal->version == 0    ? "If-None-Match: *\r\n"
                                                                   : condition);
    const int err = client_request(journal->client, method, path, body, strlen(body), NULL, NULL, response);
    client_set_headers(journal->client, NULL);
    journal->is_denied = err == 0 && response->status == 403;
    if (journal->is_denied)
        return fail(args, 0,
                    "warning: the user may not use the registers of keyspace " JOURNAL_KEYSPACE ", so an interrupted "
                    "restore can leave a collection incomplete without notice");
    const bool is_answered =
        err == 0 && (response->status == 200 || response->status == 404 || response->status == 412);
    return is_answered ? 0 : client_fail(args, journal->client, err, response);
}

static int read_entries(restore_journal_t *journal)
{
    response_t response;
    const int status = request(journal, "GET", "", &response);
    json_decref(journal->entries);
    journal->version = response.status == 200 ? response.version : 0;
    journal->entries =
        response.status == 200 ? json_loadb(response.body.data, response.body.len, 0, NULL) : json_object();
    response_free(&response);
    if (status != 0 || json_is_object(journal->entries))
        return status;
    return fail(journal->destination->args, EXIT_OTHER,
                "cannot read the keys of an interrupted restore; restore the keys that may be incomplete with "
                "--replace, after: datacake register del " JOURNAL_KEYSPACE " %s",
                journal->key);
}

/* Changes the entries of the latest read, and stores them unless another restore has changed the register since. */
static int write_entries(restore_journal_t *journal, bool is_unfinished, bool *is_written)
{
    const destination_t *destination = journal->destination;
    char entry[ENTRY_BYTES];
    bool has_memory = true;
    for (size_t i = 0; i < destination->batch.count; i++) {
        if (journal_concerns(destination, i) && is_unfinished)
            has_memory &= json_object_set(journal->entries, entry_of(&destination->batch, i, entry), json_true()) == 0;
        else if (journal_concerns(destination, i))
            (void)json_object_del(journal->entries, entry_of(&destination->batch, i, entry));
    }
    const bool is_empty = json_object_size(journal->entries) == 0;
    char *text = has_memory ? json_dumps(journal->entries, JSON_COMPACT) : NULL;
    if (text == NULL)
        return fail(destination->args, EXIT_OTHER, "out of memory");
    response_t response;
    const int status = request(journal, is_empty ? "DELETE" : "PUT", is_empty ? "" : text, &response);
    *is_written = response.status != 412;
    response_free(&response);
    free(text);
    return status;
}

int journal_record(restore_journal_t *journal, bool is_unfinished)
{
    bool is_written = true;
    int status = 0;
    for (size_t i = 0; is_written && i < journal->destination->batch.count; i++)
        is_written = !journal_concerns(journal->destination, i);
    for (unsigned attempt = 0; status == 0 && !is_written && !journal->is_denied; attempt++) {
        if (attempt == ATTEMPTS_MAX)
            return fail(journal->destination->args, EXIT_OTHER,
                        "too many restores are writing to the same destination; run them one after the other");
        if ((status = read_entries(journal)) == 0 && !journal->is_denied)
            status = write_entries(journal, is_unfinished, &is_written);
    }
    return status;
}

int journal_find(restore_journal_t *journal, size_t index, bool *is_unfinished)
{
    const destination_t *destination = journal->destination;
    const bool is_kept = takes_several_writes(destination, index) && !journal_concerns(destination, index);
    const int status = is_kept && journal->entries == NULL ? read_entries(journal) : 0;
    char entry[ENTRY_BYTES];
    *is_unfinished = is_kept && json_object_get(journal->entries, entry_of(&destination->batch, index, entry)) != NULL;
    return status;
}
