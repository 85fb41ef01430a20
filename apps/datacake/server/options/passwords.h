/* passwords.h keeps the passwords of `requirepass` while they rotate.
 *
 * A node never stores a password, but only the *credential* that it derives from the password. The *ring* has the
 * credentials that are valid. Its first key encrypts the traffic between nodes, and both keys decrypt it. A rotation
 * takes three changes of the settings, and each change reaches all nodes before the next one begins:
 *
 *      (old) ── config set requirepass ──> (old, new) ── config unset previous-requirepass ──> (new, old) ──> (new)
 *
 * The settings are part of every backup, so they contain the ring only in sealed form. The ring is wrapped once with
 * each of its keys (AES key wrap, RFC 5649). A node that knows either password can therefore open it, and learns the
 * other credential. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_PASSWORDS_H
#define DATACAKE_APP_SERVER_OPTIONS_PASSWORDS_H

#include <datacake/node.h>

#include "common/text.h"
#include "input/users_file.h"

#define RING_MAX 2u

/* The two structs consist of bytes, and are sealed as they are. A change of either struct needs a new RING_FORMAT. */
typedef struct credential {
    uint8_t key[CAKE_CLUSTER_KEY_LEN];
    char hash[CAKE_PASSWORD_HASH_MAX]; /* The hash is for the user "default" of <datacake/users.h>. */
    char rule[PASSWORD_RULE_MAX];      /* The rule is for the user "default" of an ACL file. */
} credential_t;

typedef struct password_ring {
    uint8_t count;    /* The ring is empty if the node has no requirepass. */
    uint8_t previous; /* During a rotation, the credential at this index is the one to be retired. */
    credential_t credentials[RING_MAX];
} password_ring_t;

/* Returns false if the process lacks memory or random bytes. The function computes a slow hash. */
bool credential_derive(const char *password, credential_t *out);

/* Returns the index of the credential that belongs to the same password, or -1. */
int ring_find(const password_ring_t *ring, const credential_t *credential);

/* Appends the sealed ring as base64. Returns false if the process is out of memory. */
bool ring_seal(const password_ring_t *ring, text_t *out);
/* Replaces the ring with the sealed one. Returns false, and changes nothing, unless one of its keys opens the seal. */
bool ring_follow(password_ring_t *ring, const char *sealed);

#endif
