/* catalog.c names, lists, adds and deletes the backups in a location, as catalog.h describes. */
#include "backup/catalog.h"

#include "datadir/for_server.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define NAME_PREFIX     "datacake-"
#define TIME_FORMAT     NAME_PREFIX "%Y%m%dT%H%M%SZ-node"
#define PARTIAL         "-partial"
#define CHECKSUM_SUFFIX ".sha256"
#define FILES_MAX       (1u << 18)

/* ---- Names ------------------------------------------------------------------------------------------------------- */

static void format_file_name(const catalog_entry_t *entry, bool is_checksum, char name[LOCATION_NAME_MAX])
{
    const time_t created = (time_t)entry->created_s;
    struct tm parts = {0};
    gmtime_r(&created, &parts);
    const size_t len = strftime(name, LOCATION_NAME_MAX, TIME_FORMAT, &parts);
    snprintf(name + len, LOCATION_NAME_MAX - len, "%u-%s%s" CATALOG_SUFFIX "%s", entry->node_id, entry->owner,
             entry->is_partial ? PARTIAL : "", is_checksum ? CHECKSUM_SUFFIX : "");
}

void catalog_format_name(const catalog_entry_t *entry, char name[LOCATION_NAME_MAX])
{
    format_file_name(entry, false, name);
}

/* A name is accepted only if formatting the entry gives exactly that name again. */
static bool parse_name(const char *name, catalog_entry_t *entry)
{
    char expected[LOCATION_NAME_MAX], *owner = NULL;
    struct tm parts = {0};
    const char *node = strptime(name, TIME_FORMAT, &parts);
    if (node == NULL || parts.tm_year < 70)
        return false;
    *entry = (catalog_entry_t){.created_s = (uint64_t)timegm(&parts), .node_id = (unsigned)strtoul(node, &owner, 10)};
    if (*owner++ != '-')
        return false;
    const bool is_uuid = strspn(owner, "0123456789abcdef-") >= CAKE_UUID_TEXT_MAX - 1;
    snprintf(entry->owner, sizeof entry->owner, "%.36s", is_uuid ? owner : CATALOG_MANUAL);
    entry->is_partial = strstr(owner, PARTIAL) != NULL;
    entry->has_checksum = strstr(owner, CHECKSUM_SUFFIX) != NULL;
    entry->has_archive = !entry->has_checksum;
    format_file_name(entry, entry->has_checksum, expected);
    return strcmp(name, expected) == 0;
}

/* ---- Listing ----------------------------------------------------------------------------------------------------- */

typedef struct collector {
    location_t *location;
    catalog_t *catalog;
} collector_t;

static int collect_file(void *arg, const char *name, uint64_t size)
{
    const collector_t *collector = arg;
    catalog_t *catalog = collector->catalog;
    catalog_entry_t entry;
    if (!parse_name(name, &entry))
        return 0;
    if (catalog->count == FILES_MAX)
        return location_fail(collector->location, EXIT_OTHER, "%s has more than %u backups; delete old backups",
                             collector->location->path, FILES_MAX / 2);
    if (catalog->count == catalog->capacity) {
        const size_t capacity = 2 * catalog->capacity + 32;
        catalog_entry_t *entries = realloc(catalog->entries, capacity * sizeof *entries);
        if (entries == NULL)
            return location_fail(collector->location, EXIT_OTHER, "out of memory");
        catalog->entries = entries;
        catalog->capacity = capacity;
    }
    entry.size = entry.has_archive ? size : 0;
    catalog->entries[catalog->count++] = entry;
    return 0;
}

static int compare_entries(const void *left_entry, const void *right_entry)
{
    const catalog_entry_t *left = left_entry, *right = right_entry;
    if (left->created_s != right->created_s)
        return left->created_s < right->created_s ? -1 : 1;
    if (left->node_id != right->node_id)
        return left->node_id < right->node_id ? -1 : 1;
    return left->is_partial != right->is_partial ? right->is_partial - left->is_partial
                                                 : strcmp(left->owner, right->owner);
}

/* Each file first gets its own entry. Sorting puts the two entries of a backup next to each other. */
int catalog_list(location_t *location, catalog_t *catalog)
{
    *catalog = (catalog_t){0};
    const int status = location->ops->list(location, NAME_PREFIX, collect_file, &(collector_t){location, catalog});
    if (status != 0 || catalog->count == 0)
        return status;
    qsort(catalog->entries, catalog->count, sizeof *catalog->entries, compare_entries);
    catalog_entry_t *last = catalog->entries;
    for (const catalog_entry_t *entry = last + 1; entry < catalog->entries + catalog->count; entry++) {
        if (compare_entries(last, entry) != 0) {
            *++last = *entry;
            continue;
        }
        last->has_archive |= entry->has_archive;
        last->has_checksum |= entry->has_checksum;
        last->size += entry->size;
    }
    catalog->count = (size_t)(last - catalog->entries) + 1;
    return 0;
}

void catalog_free(catalog_t *catalog)
{
    free(catalog->entries);
    *catalog = (catalog_t){0};
}

/* ---- Deleting ---------------------------------------------------------------------------------------------------- */

/* The checksum is deleted first, so that an interruption leaves an unfinished backup. */
static int remove_backup(location_t *location, const catalog_entry_t *entry)
{
    char name[LOCATION_NAME_MAX];
    format_file_name(entry, true, name);
    const int status = location->ops->remove(location, name);
    format_file_name(entry, false, name);
    return status != 0 ? status : location->ops->remove(location, name);
}

int catalog_prune(location_t *location, const catalog_entry_t *added, uint64_t keep)
{
    catalog_t catalog;
    uint64_t verified = 0, complete = 0;
    int status = catalog_list(location, &catalog);
    for (size_t i = catalog.count; status == 0 && i-- > 0;) {
        const catalog_entry_t *entry = &catalog.entries[i];
        const bool is_verified = catalog_is_verified(entry);
        if (strcmp(entry->owner, added->owner) != 0 || compare_entries(entry, added) > 0)
            continue;
        if (verified == 0 && (compare_entries(entry, added) != 0 || !is_verified))
            break; /* The listing lacks the new backup, so the older backups are still needed. */
        if (!is_verified || (entry->is_partial ? verified : complete) >= keep)
            status = remove_backup(location, entry);
        verified += is_verified;
        complete += is_verified && !entry->is_partial;
    }
    catalog_free(&catalog);
    return status;
}

/* ---- Adding ------------------------------------------------------------------------------------------------------ */

typedef struct transfer {
    location_t *location;
    tar_packer_t *archive;
    cake__digest_t sent, stored;
} transfer_t;

static int read_archive(void *arg, char *out, size_t *len)
{
    transfer_t *transfer = arg;
    size_t done = 0;
    for (ssize_t piece = 1; done < *len && piece > 0; done += (size_t)piece) {
        piece = tar_packer_read(transfer->archive, out + done, *len - done);
        if (tar_packer_failure(transfer->archive) != NULL)
            return location_fail(transfer->location, EXIT_OTHER, "%s", tar_packer_failure(transfer->archive));
        if (piece < 0)
            return location_fail(transfer->location, EXIT_OTHER, "cannot read the snapshot: %s; check the local disk",
                                 strerror(errno));
    }
    *len = done;
    cake__digest_add(&transfer->sent, out, done);
    return 0;
}

static int hash_stored(void *arg, const char *data, size_t len)
{
    transfer_t *transfer = arg;
    cake__digest_add(&transfer->stored, data, len);
    return 0;
}

static int read_line(void *arg, char *out, size_t *len)
{
    *len = strlen(arg);
    memcpy(out, arg, *len); /* The line is shorter than any piece, so one call reads all of it. */
    return 0;
}

static int store_archive(location_t *location, const char *name, tar_packer_t *archive, char sent[CAKE__DIGEST_LEN + 1])
{
    char stored[CAKE__DIGEST_LEN + 1];
    transfer_t transfer = {location, archive, cake__digest_begin(), cake__digest_begin()};
    const location_size_t size = {tar_packer_left(archive), !tar_packer_expects_chunks(archive)};
    int status = location->ops->put(location, name, size, read_archive, &transfer);
    if (status == 0)
        status = location->ops->get(location, name, hash_stored, &transfer);
    const bool has_sent = cake__digest_end(&transfer.sent, sent),
               has_stored = cake__digest_end(&transfer.stored, stored);
    if (status == 0 && !(has_sent && has_stored))
        status = location_fail(location, EXIT_OTHER, "out of memory");
    if (status == 0 && strcmp(sent, stored) != 0)
        status = location_fail(location, EXIT_OTHER,
                               "%s/%s differs from the data that was sent; check the storage, or use another location",
                               location->path, name);
    return status;
}

int catalog_add(location_t *location, const catalog_entry_t *entry, tar_packer_t *archive)
{
    char name[LOCATION_NAME_MAX], digest[CAKE__DIGEST_LEN + 1], line[CAKE__DIGEST_LEN + LOCATION_NAME_MAX + 4];
    format_file_name(entry, false, name);
    int status = store_archive(location, name, archive, digest);
    snprintf(line, sizeof line, "%s  %s\n", digest, name);
    format_file_name(entry, true, name);
    if (status == 0)
        status = location->ops->put(location, name, (location_size_t){strlen(line), true}, read_line, line);
    if (status != 0 && status != EXIT_UNREACHABLE) {
        location_t copy = *location; /* The copy keeps the message of the original failure. */
        (void)remove_backup(&copy, entry);
    }
    return status;
}
