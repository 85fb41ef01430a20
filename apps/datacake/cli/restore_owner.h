/* restore_owner.h gives a restore an ID, by which another restore on the same machine can prove that it has ended.
 *
 * The ID consists of a hash of the boot and the network namespace, and of a random number. The process binds an
 * abstract socket with that name. The kernel frees the name when the process ends, even after SIGKILL. */
#ifndef DATACAKE_APP_CLI_RESTORE_OWNER_H
#define DATACAKE_APP_CLI_RESTORE_OWNER_H

#include <stdbool.h>

#define OWNER_ID_BYTES 33u

typedef struct restore_owner {
    char id[OWNER_ID_BYTES];
    bool is_bound;
    int socket;
} restore_owner_t;

/* Returns false if the system provides no random numbers. A zeroed owner may be closed. */
bool owner_open(restore_owner_t *owner);
void owner_close(restore_owner_t *owner);

/* Returns true if the restore whose ID begins the text has run on this machine since its boot, and has ended. */
bool owner_has_exited(const restore_owner_t *self, const char *id);

#endif
