/* users.h: the users that ACL SETUSER manages, as an immutable set. The files of this module are:
 *
 *      users.c     the set and its encoding            rules.c     the changes of ACL SETUSER and DELUSER
 *      check.c     what a user may run                 replica.c   this node's copy of the cluster's set
 *      replies.c   ACL GETUSER and LIST                log.c       ACL LOG
 *
 * The register, the local copy and the messages between nodes share one encoding. Strings have a varint length.
 *
 *      set           format u8 | revision u64 | users, sorted by name
 *      user          ticket | flags u8 | created u64 | revocations varint | revoked_ms u64 | passwords | staleness
 *      ticket        0 u8 | name | 0 u8 | permissions
 *      permissions   the root selector, and then any further selectors
 *      selector      commands | keys | channels
 *
 * The staleness is a u32 that exists only if a flag says so. It requires CAKE__FEATURE_PIPELINES. The flag
 * for the order per slot requires CAKE__FEATURE_SHARED_LOCKS.
 *
 * The three strings of a selector are rules in their canonical form, separated by spaces, as ACL GETUSER shows them:
 * "-@all +get +@hash -hdel", "~cart:* %R~price:*" and "&news". check.c interprets these strings directly, so a node can
 * send a user's ticket to the leader together with the user's commands. The first byte tells a ticket from the name of
 * a user of the users file, so a leader of an older version refuses the commands. */
#ifndef CAKE_RESP_ACL_USERS_H
#define CAKE_RESP_ACL_USERS_H

#include "base/bytes.h"

#define CAKE__ACL_USERS_MAX       1000u
#define CAKE__ACL_NAME_MAX        128u
#define CAKE__ACL_PASSWORDS_MAX   8u
#define CAKE__ACL_PERMISSIONS_MAX (8u << 10)   /* The limit applies to the encoded permissions of one user. */
#define CAKE__ACL_SET_MAX         (512u << 10) /* The limit applies to the encoded set. */
#define CAKE__ACL_TICKET_MAX      (CAKE__ACL_NAME_MAX + CAKE__ACL_PERMISSIONS_MAX + 8u)
#define CAKE__ACL_DIGEST_LEN      32u
#define CAKE__SLOT_ORDER_RULE     "pipeline-order=slot"
#define CAKE__MAX_STALENESS_MS    3600000u
#define CAKE__ACL_DEFAULT         "default"

typedef struct cake__acl_selector {
    cake_slice_t commands;
    cake_slice_t keys;
    cake_slice_t channels;
} cake__acl_selector_t;

/* The slices point into the set that has the user. */
typedef struct cake__acl_user {
    cake_slice_t ticket;
    cake_slice_t name; /* A zero byte follows the name. */
    bool is_on;
    bool needs_no_password;
    bool is_unrestricted;      /* The permissions allow everything. The encoding omits this member. */
    uint64_t created;          /* This revision has created the user. A deleted and recreated user is another user. */
    uint64_t revocations;      /* This many changes have made a valid login invalid. */
    uint64_t revoked_ms;       /* The latest of those changes had this Unix time. */
    uint32_t max_staleness_ms; /* The user's connections start with this value of CLIENT MAX-STALENESS. */
    bool has_slot_order;       /* The user's connections start with CLIENT PIPELINE-ORDER SLOT. */
    cake_slice_t passwords;    /* The bytes are the SHA-256 digests of the passwords. */
    cake_slice_t permissions;
    /* This configured default user (file.h) has no limits besides the denials, so the replicated permissions apply if
     * the user is composed. The encoding omits this member. */
    bool inherits_permissions;
} cake__acl_user_t;

/* NULL stands for the empty set of revision 0. Only the event loop thread retains and releases a set. */
typedef struct cake__acl_set {
    const cake_alloc_t *alloc;
    size_t references;
    uint64_t revision; /* Each change has a greater revision than the set that it has changed. */
    cake_slice_t bytes;
    size_t count;
    cake__acl_user_t users[];
} cake__acl_set_t;

/* A connection keeps this record of its login, so that a revocation that arrives late can still end the login. */
typedef struct cake__acl_login {
    uint64_t unix_ms;
    uint8_t digest[CAKE__ACL_DIGEST_LEN];
} cake__acl_login_t;

/* The user "default" has all rights and no password until a set has a user with that name. */
extern const cake__acl_user_t cake__acl_initial_default;
/* The process itself runs commands as this user, which has all rights and belongs to no set. */
extern const cake__acl_user_t cake__acl_superuser;
/* This user may run nothing. */
extern const cake__acl_user_t cake__acl_nobody;

/* Copies the bytes into a new set. Returns 0, CAKE_EPARSE, CAKE_EVERSION or CAKE_ENOMEM. */
int cake__acl_set_decode(cake_slice_t bytes, const cake_alloc_t *alloc, cake__acl_set_t **out);
cake__acl_set_t *cake__acl_set_retain(cake__acl_set_t *set);
void cake__acl_set_release(cake__acl_set_t *set);

static inline uint64_t cake__acl_revision(const cake__acl_set_t *set)
{
    return set == NULL ? 0 : set->revision;
}

static inline size_t cake__acl_count(const cake__acl_set_t *set)
{
    return set == NULL ? 0 : set->count;
}

void cake__acl_put_header(cake__buf_t *out, uint64_t revision);
void cake__acl_put_ticket(cake__buf_t *out, cake_slice_t name, cake_slice_t permissions);
void cake__acl_put_user(cake__buf_t *out, const cake__acl_user_t *user);
/* Fills in the name and the permissions. Returns false unless the bytes are a ticket. */
bool cake__acl_read_ticket(cake_slice_t ticket, cake__acl_user_t *out);
/* Returns false at the end of the permissions, or if they are malformed. */
bool cake__acl_next_selector(cake__reader_t *permissions, cake__acl_selector_t *out);
/* Removes the first word from a list of rules. Returns false if the list is empty. */
bool cake__acl_next_word(cake_slice_t *rules, cake_slice_t *word);

/* Returns the user, or NULL. The function finds "default" in every set. */
const cake__acl_user_t *cake__acl_find(const cake__acl_set_t *set, cake_slice_t name);

static inline bool cake__acl_is_default(cake_slice_t name)
{
    return cake__slice_equal(name, cake__slice_str(CAKE__ACL_DEFAULT));
}

/* A node with a users file may listen on a public address, so it ignores a default user that needs no password. */
static inline bool cake__acl_is_ignored(const cake__acl_user_t *user, bool has_file)
{
    return has_file && user->is_on && user->needs_no_password && cake__acl_is_default(user->name);
}

/* Returns 0 or CAKE_ENOMEM. */
int cake__acl_digest(cake_slice_t password, uint8_t out[CAKE__ACL_DIGEST_LEN]);
/* Returns whether the user is enabled, and accepts the password that has this digest. */
bool cake__acl_accepts(const cake__acl_user_t *user, const uint8_t digest[CAKE__ACL_DIGEST_LEN]);
/* As with the users file, the login of a configured user ends together with its password. The function returns the new
 * version of the user, or NULL if that version is NULL or refuses the login. */
const cake__acl_user_t *cake__acl_renew_configured(const cake__acl_user_t *user, const cake__acl_login_t *login);
/* Looks up a logged-in user of an older set. Returns NULL if the connection has to close. */
const cake__acl_user_t *cake__acl_renew(const cake__acl_set_t *set, const cake__acl_user_t *user,
                                        const cake__acl_login_t *login);

#endif
