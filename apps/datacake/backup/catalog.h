/* catalog.h manages the backups in a location (location.h). Each backup consists of two files:
 *
 *   datacake-TIME-nodeID-OWNER[-partial].tar          is the archive (tar.h).
 *   datacake-TIME-nodeID-OWNER[-partial].tar.sha256   has the checksum of the archive, in the format of sha256sum(1).
 *
 * The second file is written only after the archive has been read back and compared, so an archive without that file
 * is *unfinished*. OWNER is the UUID of the cluster whose schedule has made the backup, or "manual". A *partial* backup
 * has warnings about data that it may lack. Files with any other name are never listed or deleted.
 *
 * The functions report errors as location.h describes. */
#ifndef DATACAKE_APP_BACKUP_CATALOG_H
#define DATACAKE_APP_BACKUP_CATALOG_H

#include <datacake/node.h>

#include "backup/location.h"
#include "backup/tar.h"

#define CATALOG_MANUAL "manual"
#define CATALOG_SUFFIX ".tar"

typedef struct catalog_entry {
    /* The snapshot began at this time, in seconds since the Unix epoch. */
    uint64_t created_s;
    unsigned node_id;
    char owner[CAKE_UUID_TEXT_MAX];
    bool is_partial;
    /* A listing sets the following members. */
    bool has_archive, has_checksum;
    uint64_t size;
} catalog_entry_t;

/* The entries are sorted from the oldest to the newest. */
typedef struct catalog {
    catalog_entry_t *entries;
    size_t count, capacity;
} catalog_t;

static inline bool catalog_is_verified(const catalog_entry_t *entry)
{
    return entry->has_archive && entry->has_checksum;
}

/* Writes the file name of the archive. */
void catalog_format_name(const catalog_entry_t *entry, char name[LOCATION_NAME_MAX]);

/* Lists the backups. Call catalog_free in any case. */
int catalog_list(location_t *location, catalog_t *catalog);
void catalog_free(catalog_t *catalog);

/* Stores the archive, reads it back, and marks it as verified. After a failure, the files are removed if possible. */
int catalog_add(location_t *location, const catalog_entry_t *entry, tar_packer_t *archive);

/* Applies the retention after `added` has been verified. Only older backups of the same owner are deleted. The newest
 * `keep` complete backups remain, so partial backups never displace them. A partial backup remains while it is among
 * the newest `keep` verified backups. */
int catalog_prune(location_t *location, const catalog_entry_t *added, uint64_t keep);

#endif
