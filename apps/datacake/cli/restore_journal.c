#include "cli/restore_journal.h"

#include "common/lines.h"
#include "common/phrase.h"

#include <stdio.h>
#include <stdlib.h>

#include <xxhash.h>

#define KEYSPACE       "datacake-restore"
#define NAME_SHOWN_MAX 48u /* An entry has this many bytes of the key's name. */
#define ENTRY_BYTES    (JOURNAL_ID_BYTES + 4 * NAME_SHOWN_MAX + sizeof "...")
#define ATTEMPTS_MAX   100u /* Each conflict means that another restore has made progress. */
#define ENDED          ""   /* This is the owner of the entries that a failed restore has left. */
#define WHOLE          " whole"
#define ONE_AT_A_TIME  "run one restore at a time"

/* ---- The register ------------------------------------------------------------------------------------------------ */

/* A restore also works without the right to use registers, and while they have no majority. The statuses 404 and 412
 * are no errors either. Call response_free in any case. */
static int request(restore_journal_t *journal, const char *method, const char *query, const char *body,
                   response_t *response)
{
    char path[sizeof "/registers/" KEYSPACE + JOURNAL_ID_BYTES + 16], condition[48];
    snprintf(path, sizeof path, "/registers/" KEYSPACE "/%s%s", journal->key, query);
    snprintf(condition, sizeof condition, "If-Match: \"%llu\"\r\n", (unsigned long long)journal->version);
    client_set_headers(journal->client, strcmp(method, "GET") == 0 ? NULL
                                        : journal->version == 0    ? "If-None-Match: *\r\n"
                                                                   : condition);
    const int err = client_request(journal->client, method, path, body, strlen(body), NULL, NULL, response);
    client_set_headers(journal->client, NULL);
    journal->is_unusable =
        err == 0 && (response->status == 403 || (response->status >= 500 && journal->unplanned == NULL));
    const bool is_answered =
        err == 0 && (response->status == 200 || response->status == 404 || response->status == 412);
    return is_answered || journal->is_unusable
               ? 0
               : client_fail(journal->destination->args, journal->client, err, response);
}

static int read_entries(restore_journal_t *journal)
{
    response_t response = {0};
    const int status = journal->is_unusable ? 0 : request(journal, "GET", "", "", &response);
    json_decref(journal->entries);
    journal->version = response.status == 200 ? response.version : 0;
    journal->entries =
        response.status == 200 ? json_loadb(response.body.data, response.body.len, 0, NULL) : json_object();
    response_free(&response);
    if (status != 0 || json_is_object(journal->entries))
        return status;
    return fail(journal->destination->args, EXIT_OTHER,
                "cannot read the keys of an interrupted restore; restore the keys that may be incomplete with "
                "--replace, after: datacake register del " KEYSPACE " %s",
                journal->key);
}

/* Stores the entries unless another restore has changed the register since the latest read. */
static int store_entries(restore_journal_t *journal, unsigned attempt, bool *has_conflict)
{
    const args_t *args = journal->destination->args;
    char *text = json_dumps(journal->entries, JSON_COMPACT);
    const char *query = json_object_size(journal->entries) == 0 ? "?ttl=3600" : "";
    response_t response = {0};
    int status = text == NULL ? fail(args, EXIT_OTHER, "out of memory") : 0;
    if (status == 0 && !journal->is_unusable)
        status = request(journal, "PUT", query, text, &response);
    *has_conflict = response.status == 412;
    response_free(&response);
    free(text);
    if (*has_conflict && attempt == ATTEMPTS_MAX)
        return fail(args, EXIT_OTHER, "too many restores are writing to the same destination; " ONE_AT_A_TIME);
    return status;
}

int journal_open(restore_journal_t *journal, destination_t *destination, const char *target)
{
    *journal = (restore_journal_t){destination};
    if (!destination->merges)
        return 0;
    if (!owner_open(&journal->owner))
        return fail(destination->args, EXIT_OTHER, "cannot get random numbers from the system");
    snprintf(journal->key, sizeof journal->key, "%016llx", (unsigned long long)XXH64(target, strlen(target), 0));
    int status = client_from_args(destination->args, &journal->client);
    status = status != 0 ? status : read_entries(journal);
    journal->unplanned = json_copy(journal->entries);
    if (status == 0 && journal->unplanned == NULL)
        return fail(destination->args, EXIT_OTHER, "out of memory");
    return status;
}

void journal_close(restore_journal_t *journal)
{
    client_close(journal->client);
    json_decref(journal->entries);
    owner_close(&journal->owner);
    json_decref(journal->unplanned);
}

/* ---- The keys of a batch ----------------------------------------------------------------------------------------- */

/* A keyspace can have a key of each type under one name. The function returns NULL if it has no memory. */
static const char *entry_of(const restore_journal_t *journal, size_t index, char out[ENTRY_BYTES])
{
    const key_batch_t *batch = &journal->destination->batch;
    const cake_slice_t name = batch_name(batch, index);
    const bool is_cut = name.len > NAME_SHOWN_MAX;
    text_t shown = TEXT_INIT(0);
    line_escape(&shown, (cake_slice_t){name.data, is_cut ? NAME_SHOWN_MAX : name.len});
    snprintf(out, ENTRY_BYTES, "%016llx %s%s", (unsigned long long)XXH64(name.data, name.len, batch->keys[index].type),
             shown.len > 0 ? shown.data : "", is_cut ? "..." : "");
    const bool has_failed = shown.failed;
    text_free(&shown);
    return has_failed ? NULL : out;
}

static bool takes_several_writes(const destination_t *destination, size_t index)
{
    const batch_key_t *key = &destination->batch.keys[index];
    return destination->merges && (key->type != CAKE_RDB_STRING || key->is_counter);
}

static bool needs_journal(const destination_t *destination)
{
    for (size_t i = 0; i < destination->batch.count; i++) {
        if (takes_several_writes(destination, i))
            return true;
    }
    return false;
}

static void report_key(restore_journal_t *journal, size_t index)
{
    batch_print_key(stderr, "possibly incomplete:", &journal->destination->batch, index);
    journal->unfinished++;
}

/* Returns NULL if the journal lacks the entry. */
static const char *owner_of(const restore_journal_t *journal, const char *entry)
{
    return json_string_value(json_object_get(journal->entries, entry));
}

static bool may_be_fragment(const char *owner)
{
    return owner != NULL && strstr(owner, WHOLE) == NULL;
}

static void report_if_blocked(restore_journal_t *journal, size_t index, const char *entry)
{
    const char *owner = owner_of(journal, entry);
    if (destination_writes(journal->destination, index)
            ? owner != NULL && strcmp(owner, ENDED) != 0 && !owner_has_exited(&journal->owner, owner)
            : may_be_fragment(owner))
        report_key(journal, index);
}

static void warn_if_unusable(restore_journal_t *journal)
{
    if (journal->is_unusable && !journal->has_warned)
        (void)fail(journal->destination->args, 0,
                   "warning: the registers of keyspace " KEYSPACE " are unavailable, or the user may not use them, so "
                   "an interrupted restore can leave a collection incomplete without notice");
    journal->has_warned = journal->is_unusable;
}

typedef bool (*entry_fn)(restore_journal_t *journal, size_t index, const char *entry);

/* Calls `visit` for each key that takes several writes. That function returns false if it has no memory. */
static int visit_entries(restore_journal_t *journal, entry_fn visit)
{
    const destination_t *destination = journal->destination;
    char entry[ENTRY_BYTES];
    for (size_t i = 0; i < destination->batch.count; i++) {
        if (takes_several_writes(destination, i) && (entry_of(journal, i, entry) == NULL || !visit(journal, i, entry)))
            return fail(destination->args, EXIT_OTHER, "out of memory");
    }
    return 0;
}

/* ---- The plan ---------------------------------------------------------------------------------------------------- */

static bool plan_entry(restore_journal_t *journal, size_t index, const char *entry)
{
    report_if_blocked(journal, index, entry);
    (void)json_object_del(journal->unplanned, entry);
    return true;
}

int journal_plan_batch(restore_journal_t *journal)
{
    if (!needs_journal(journal->destination))
        return 0;
    const int status = read_entries(journal);
    warn_if_unusable(journal);
    return status != 0 ? status : visit_entries(journal, plan_entry);
}

int journal_end_plan(restore_journal_t *journal, bool has_all_keys)
{
    void *at = has_all_keys ? json_object_iter(journal->unplanned) : NULL;
    for (; at != NULL; at = json_object_iter_next(journal->unplanned, at)) {
        const char *entry = json_object_iter_key(at);
        if (!may_be_fragment(json_string_value(json_object_iter_value(at))))
            continue;
        fprintf(stderr, "possibly incomplete:%s\n", entry + strcspn(entry, " "));
        journal->unfinished++;
    }
    if (journal->unfinished == 0)
        return 0;
    return fail(journal->destination->args, EXIT_OTHER,
                "another restore is still running, or was interrupted and may have left %s incomplete, so nothing was "
                "changed; when it has ended, delete those keys or keep them as they are, and before you repeat this "
                "command, run: datacake register del " KEYSPACE " %s",
                phrase_count((int64_t)journal->unfinished, "key").text, journal->key);
}

/* ---- The writes -------------------------------------------------------------------------------------------------- */

static bool set_owner(restore_journal_t *journal, size_t index, const char *entry, const char *owner)
{
    return !destination_writes(journal->destination, index) ||
           json_object_set_new(journal->entries, entry, json_string(owner)) == 0;
}

static bool claim_entry(restore_journal_t *journal, size_t index, const char *entry)
{
    char owner[OWNER_ID_BYTES + sizeof WHOLE];
    const bool is_whole =
        journal->destination->batch.keys[index].is_atomic && !may_be_fragment(owner_of(journal, entry));
    snprintf(owner, sizeof owner, "%s%s", journal->owner.id, is_whole ? WHOLE : "");
    report_if_blocked(journal, index, entry);
    return set_owner(journal, index, entry, owner);
}

static bool is_own(const restore_journal_t *journal, const char *owner)
{
    return owner != NULL && strncmp(owner, journal->owner.id, OWNER_ID_BYTES - 1) == 0;
}

static bool abandon_entry(restore_journal_t *journal, size_t index, const char *entry)
{
    const char *owner = owner_of(journal, entry);
    if (is_own(journal, owner) && !may_be_fragment(owner) && !journal->destination->may_have_torn_key)
        return json_object_del(journal->entries, entry) == 0;
    return set_owner(journal, index, entry, ENDED);
}

/* If an operator has deleted the register, another restore may have written the key too. The entry then returns. */
static bool release_entry(restore_journal_t *journal, size_t index, const char *entry)
{
    if (!destination_writes(journal->destination, index) || journal->is_unusable)
        return true;
    if (is_own(journal, owner_of(journal, entry)))
        return json_object_del(journal->entries, entry) == 0;
    report_key(journal, index);
    return abandon_entry(journal, index, entry);
}

static int claim_entries(restore_journal_t *journal)
{
    int status = destination_probe(journal->destination);
    status = status != 0 ? status : visit_entries(journal, claim_entry);
    if (status != 0 || journal->unfinished == 0)
        return status;
    return fail(journal->destination->args, EXIT_OTHER,
                "another restore has begun to write these keys; " ONE_AT_A_TIME);
}

static int release_entries(restore_journal_t *journal)
{
    return visit_entries(journal, release_entry);
}

static int abandon_entries(restore_journal_t *journal)
{
    return visit_entries(journal, abandon_entry);
}

static int update_entries(restore_journal_t *journal, int (*update)(restore_journal_t *journal))
{
    bool has_conflict = true;
    int status = 0;
    for (unsigned attempt = 1; status == 0 && has_conflict; attempt++) {
        status = read_entries(journal);
        status = status != 0 ? status : update(journal);
        status = status != 0 ? status : store_entries(journal, attempt, &has_conflict);
    }
    return status;
}

static int release_batch(restore_journal_t *journal)
{
    const int status = update_entries(journal, release_entries);
    if (status != 0 || journal->unfinished == 0)
        return status;
    return fail(journal->destination->args, EXIT_OTHER,
                "another restore may have written these keys at the same time; delete them, and " ONE_AT_A_TIME);
}

static void abandon_batch(restore_journal_t *journal)
{
    const destination_t *destination = journal->destination;
    for (size_t i = 0; i < destination->batch.count; i++) {
        if (takes_several_writes(destination, i) && destination_writes(destination, i))
            report_key(journal, i);
    }
    (void)update_entries(journal, abandon_entries);
}

int journal_write_batch(restore_journal_t *journal)
{
    destination_t *destination = journal->destination;
    const bool is_recorded = needs_journal(destination);
    int status = is_recorded ? update_entries(journal, claim_entries) : destination_probe(destination);
    if (status != 0)
        return status;
    if (is_recorded)
        warn_if_unusable(journal);
    status = destination->ops->write(destination);
    if (status != 0 && is_recorded)
        abandon_batch(journal);
    return status != 0 || !is_recorded ? status : release_batch(journal);
}
