/* file.h reads the ACL file of Redis, in which each line has the word "user", a name, and the rules of ACL SETUSER.
 * Spaces separate the words, and a line that begins with # is a comment.
 *
 * The users of such a file are the *configured* users of one node. They form a set (users.h) that is neither stored nor
 * replicated, and they hide all other users with the same names. */
#ifndef CAKE_RESP_ACL_FILE_H
#define CAKE_RESP_ACL_FILE_H

#include "resp/acl/rules.h"

/* Returns the set of the users, or NULL with the reason in outcome->error. The rules may name the data commands and
 * those of `command_lists`. Any thread may call this function. */
cake__acl_set_t *cake__acl_file_parse(const char *text, const cake__command_t *const *command_lists,
                                      const cake_alloc_t *alloc, cake__acl_outcome_t *outcome);

#endif
