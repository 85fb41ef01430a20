/* identity.h ties the registers to the cluster's identity (node/identity.h).
 *
 * The saved set of acceptors implies the identity of most clusters. Only any other identity needs a meta, which is
 * written together with the acceptor status. Version 0.3.0 refuses a storage with that meta, but opens all others.
 * That version cannot tell whether its set is the cluster's first one, so the meta "joined" records whether a version
 * with UUIDs has checked the set. A copy of the files loses that record. */
#ifndef CAKE_REGISTER_IDENTITY_H
#define CAKE_REGISTER_IDENTITY_H

#include "node/identity.h"
#include "register/disk.h"
#include "register/acceptor_status.h"

static inline cake__uuid_t cake__uuid_of_set(const cake__configuration_t *configuration)
{
    return cake__uuid_make(configuration->formed_ms, configuration->set);
}

/* Reads the meta, or else derives the identity from the storage's acceptor status. Returns CAKE_ENOTFOUND if neither
 * has one. */
int cake__registers_read_identity(cake_storage_t *storage, const cake__acceptor_status_t *acceptor_status,
                                  cake__identity_t *out);
/* Checks the storage after the acceptor status is loaded. rows names the keyspace of the rows. The function blocks. */
int cake__registers_load_identity(cake_registers_t *registers, const char *rows);
/* Adds the identity to a batch of the writer, and reports that batch after it has ended. */
void cake__registers_put_identity(const cake_registers_t *registers, cake__register_batch_t *batch);
void cake__registers_identity_written(cake_registers_t *registers, const cake__register_batch_t *batch);
/* Reports the current set to the node's identity, whose alias it may be. */
void cake__registers_note_set(cake_registers_t *registers);
/* Returns whether the configuration may belong to this node's cluster. The first one gives the cluster its UUID, and
 * replaces the configuration of a cluster that the node has abandoned. */
bool cake__registers_admit_set(cake_registers_t *registers, const cake__configuration_t *told);

#endif
