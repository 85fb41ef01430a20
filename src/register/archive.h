/* archive.h declares the registers' part in backups and restores.
 *
 * A backup reads all rows from a quorum of the voters, and keeps the row with the greatest ballot for each register.
 * Every change that was acknowledged before the backup began is on a majority, and thus in the backup. */
#ifndef CAKE_REGISTER_ARCHIVE_H
#define CAKE_REGISTER_ARCHIVE_H

#include "node/identity_rules.h"
#include "register/registers.h"

/* Fills an empty storage backend, which then opens as a copy of this node's registers. is_canceled may be NULL. The
 * call blocks. Returns 0, CAKE_ENOTENOUGHNODES, CAKE_ECANCELED, CAKE_ECLOSED, CAKE_ENOMEM or an error of the
 * backend. */
int cake__registers_export(cake_registers_t *registers, cake_storage_t *storage, bool (*is_canceled)(void *arg),
                           void *arg);

/* Reads a register from a storage backend that no node has opened. *doc receives the row, and *value points into it.
 * The call blocks. Returns 0, CAKE_ENOTFOUND, CAKE_EUNAVAILABLE if the backend is not that of a voter, or its error. */
int cake__registers_read_stored(cake_storage_t *storage, const char *keyspace, const char *key, cake_doc_t **doc,
                                cake_slice_t *value);
/* Passes the value of each register of a keyspace in such a backend to fn. The call blocks. Returns 0, CAKE_ECORRUPT,
 * CAKE_EUNAVAILABLE if the backend is not that of a voter, or its error. */
int cake__registers_list_stored(cake_storage_t *storage, const char *keyspace,
                                void (*fn)(cake_slice_t value, void *arg), void *arg);
/* Works like cake__registers_list_stored, but passes the rows (paxos/row.h), including those of deleted registers. */
int cake__registers_scan_stored(cake_storage_t *storage, const char *keyspace, cake_row_fn fn, void *arg);
/* Reads the identity from such a backend. The call blocks. Returns 0, CAKE_ENOTFOUND or an error of the backend. */
int cake__registers_read_stored_identity(cake_storage_t *storage, cake__identity_t *out);

/* Marks a storage backend that no node has opened as that of a new cluster. Returns 0 or an error of the backend. */
int cake__registers_mark_founder(cake_storage_t *storage);
/* Makes the node the only voter, because it has loaded the registers of a new cluster from a restore. */
void cake__registers_found(cake_registers_t *registers);

#endif
