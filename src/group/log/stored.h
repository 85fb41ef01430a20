/* stored.h declares the groups' part in a restore. */
#ifndef CAKE_GROUP_LOG_STORED_H
#define CAKE_GROUP_LOG_STORED_H

#include <datacake/group.h>

typedef struct cake__stored_group {
    bool is_known;     /* The storage backends have the group's descriptor. */
    bool has_data;     /* They also have a replica with a snapshot or log entries. */
    bool lacks_shards; /* They are the files of one node, and its cluster has sharded databases. */
} cake__stored_group_t;

/* recovery.c. Looks for a group in storage backends that no node has opened. The call blocks. Returns 0, CAKE_ECONFLICT
 * if a backend belongs to another component, or an error of a backend. */
int cake__groups_find_stored(cake_storage_t *wal, cake_storage_t *snapshots, const char *name,
                             cake__stored_group_t *out);

/* recovery.c. Finds out whether such backends may have a replica of any group. The call blocks. An error counts as a
 * replica. */
CAKE_API bool cake__groups_may_be_stored(cake_storage_t *wal, cake_storage_t *snapshots);

/* This struct is the head of a record of the log (wal.h). Only a member record has a descriptor. */
typedef struct cake__stored_record {
    uint8_t kind;
    uint64_t group_id, origin;
    cake_slice_t descriptor;
} cake__stored_record_t;

typedef int (*cake__stored_record_fn)(void *arg, const cake__stored_record_t *record);

/* recovery.c. Visits the records of a log that no node has opened, and skips damaged rows. The call blocks. Returns 0,
 * the nonzero result of fn, CAKE_ECORRUPT or an error of the backend. */
int cake__wal_visit_stored(cake_storage_t *wal, cake__stored_record_fn fn, void *arg);

/* operator.c. Rescues all replicas, because the node has loaded them from the restore of a new cluster. Returns 0 or
 * CAKE_ENOMEM. */
int cake__groups_found(cake_groups_t *groups);

#endif
