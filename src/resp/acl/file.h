/* file.h reads the ACL file of Redis, in which each line has the word "user", a name, and the rules of ACL SETUSER.
 * Spaces separate the words, and a line that begins with # is a comment.
 *
 * The users of such a file are the *configured* users of one node. They form a set (users.h) that is neither stored nor
 * replicated, and they hide all other users with the same names.
 *
 * A configured default user without a password must not open a port that the cluster has protected, so that user is
 * *composed* with the replicated default user. The credentials are always the replicated ones. The permissions are the
 * replicated ones too, minus the denials, unless the file has a line that limits the default user:
 *
 *      line of the file                        replicated      denials     composed
 *      none, or one with all rights            ~a +@all -del   -keys       ~a +@all -del -keys
 *      user default on nopass ~b +@all         ~a +@all -del   -keys       ~b +@all -keys */
#ifndef CAKE_RESP_ACL_FILE_H
#define CAKE_RESP_ACL_FILE_H

#include "resp/acl/rules.h"

/* The strings and opens_channels mean the same as in cake__redis_acl_t (server/for_server.h). */
typedef struct cake__acl_file {
    const char *text, *denials, *password_rule;
    const cake__command_t *const *command_lists; /* The rules may name these commands besides the data commands. */
    bool opens_channels;
} cake__acl_file_t;

/* Returns the set of the users, which always has the user "default", or NULL with the reason in outcome->error. Any
 * thread may call this function. */
cake__acl_set_t *cake__acl_file_parse(const cake__acl_file_t *file, const cake_alloc_t *alloc,
                                      cake__acl_outcome_t *outcome);

typedef struct cake__acl_composed {
    cake__acl_user_t user; /* The slices point into the next member and into the sets of the two users. */
    uint8_t ticket[CAKE__ACL_TICKET_MAX];
} cake__acl_composed_t;

/* Composes the default user. The function allocates nothing, because a node must be able to enforce every change. */
void cake__acl_compose(const cake__acl_user_t *configured, const cake__acl_user_t *replicated,
                       cake__acl_composed_t *out);

#endif
