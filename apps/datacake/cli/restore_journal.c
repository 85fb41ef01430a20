#include "cli/restore_journal.h"

#include "common/clock.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <xxhash.h>

#define ENTRY_BYTES 17u

/* A keyspace can have a key of each type under one name. */
static const char *entry_of(const key_batch_t *batch, size_t index, char out[ENTRY_BYTES])
{
    const cake_slice_t name = batch_name(batch, index);
    snprintf(out, ENTRY_BYTES, "%016llx", (unsigned long long)XXH64(name.data, name.len, batch->keys[index].type));
    return out;
}

bool journal_concerns(const destination_t *destination, size_t index)
{
    const batch_key_t *key = &destination->batch.keys[index];
    return destination->merges && (key->type != CAKE_RDB_STRING || key->is_counter) &&
           (!key->exists || destination->replaces);
}

int journal_open(restore_journal_t *journal, destination_t *destination)
{
    bool is_denied = false;
    *journal = (restore_journal_t){.earlier = json_object()};
    snprintf(journal->field, sizeof journal->field, "%llu-%ld", (unsigned long long)wall_ms(), (long)getpid());
    if (!destination->merges)
        return 0;
    const int status = destination->ops->read_journal(destination, journal->earlier, &is_denied);
    journal->destination = is_denied ? NULL : destination;
    if (is_denied)
        return fail(destination->args, 0,
                    "warning: the user may not read the key " JOURNAL_KEY ", so the command cannot detect or record "
                    "collections that an interrupted restore leaves incomplete");
    return status;
}

/* A field without entries is deleted. */
static int store_field(destination_t *destination, const char *field, const json_t *entries)
{
    char *text = json_object_size(entries) > 0 ? json_dumps(entries, JSON_COMPACT) : NULL;
    const int status = text == NULL && json_object_size(entries) > 0
                           ? fail(destination->args, EXIT_OTHER, "out of memory")
                           : destination->ops->write_journal(destination, field, text);
    free(text);
    return status;
}

static bool concerns_batch(const destination_t *destination)
{
    for (size_t i = 0; destination != NULL && i < destination->batch.count; i++) {
        if (journal_concerns(destination, i))
            return true;
    }
    return false;
}

int journal_begin_batch(const restore_journal_t *journal)
{
    destination_t *destination = journal->destination;
    char entry[ENTRY_BYTES];
    if (!concerns_batch(destination))
        return 0;
    json_t *entries = json_object();
    int status = 0;
    for (size_t i = 0; status == 0 && i < destination->batch.count; i++) {
        if (journal_concerns(destination, i) &&
            json_object_set_new(entries, entry_of(&destination->batch, i, entry), json_true()) != 0)
            status = fail(destination->args, EXIT_OTHER, "out of memory");
    }
    status = status != 0 ? status : store_field(destination, journal->field, entries);
    json_decref(entries);
    return status;
}

int journal_end_batch(restore_journal_t *journal)
{
    destination_t *destination = journal->destination;
    char entry[ENTRY_BYTES];
    const char *field;
    json_t *entries;
    if (!concerns_batch(destination))
        return 0;
    int status = store_field(destination, journal->field, NULL);
    json_object_foreach(journal->earlier, field, entries)
    {
        bool has_changed = false;
        for (size_t i = 0; i < destination->batch.count; i++)
            has_changed |= journal_concerns(destination, i) &&
                           json_object_del(entries, entry_of(&destination->batch, i, entry)) == 0;
        if (status == 0 && has_changed)
            status = store_field(destination, field, entries);
    }
    return status;
}

bool journal_has(const restore_journal_t *journal, size_t index)
{
    char entry[ENTRY_BYTES];
    const char *field;
    const json_t *entries;
    json_object_foreach(journal->earlier, field, entries)
    {
        if (json_object_get(entries, entry_of(&journal->destination->batch, index, entry)) != NULL)
            return true;
    }
    return false;
}
