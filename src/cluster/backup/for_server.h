/* for_server.h makes the server's backups, and looks into their storage backends and chunks. No node may have opened
 * those backends. The functions block, and return 0, the nonzero result of their callback, or an error. */
#ifndef CAKE_CLUSTER_BACKUP_FOR_SERVER_H
#define CAKE_CLUSTER_BACKUP_FOR_SERVER_H

#include <datacake/backup.h>
#include <datacake/node.h>

/* Works like cake_backup, but omits each group of a program that cannot be copied. The caller finds those groups in the
 * registers of the backup. */
int cake__backup_available_groups(cake_node_t *node, const cake_backup_options_t *options,
                                  cake_cluster_outcome_t *outcome);

/* Reads the UUID of the cluster. It is empty if the backup does not record one. Either backend may be NULL. */
int cake__backup_read_uuid(cake_storage_t *store, cake_storage_t *registers, char uuid[CAKE_UUID_TEXT_MAX]);

/* A copy of a node's files has a log, whose commands are missing from the snapshots. cake_backup writes no log. */
int cake__backup_has_log(cake_storage_t *wal, bool *has_log);

/* Visits the registers of a keyspace in the order of their keys. Returns CAKE_EUNAVAILABLE if the backend is that of a
 * node that was no voter. */
int cake__backup_read_registers(cake_storage_t *registers, const char *keyspace,
                                int (*fn)(void *arg, cake_slice_t key, cake_slice_t value, uint64_t expires_ms),
                                void *arg);

/* Visits the pages of a sharded keyspace in a chunk that has passed cake_shard_check. The first page is empty. */
int cake__backup_read_pages(cake_slice_t chunk, const char *keyspace, int (*fn)(void *arg, cake_slice_t page),
                            void *arg);

#endif
