/* check.h decides whether the permissions of a user (users.h) allow a command. The rules are those of Redis 7. */
#ifndef CAKE_RESP_ACL_CHECK_H
#define CAKE_RESP_ACL_CHECK_H

#include "resp/acl/users.h"
#include "resp/commands/command.h"

/* If all selectors deny a command, the greatest of their reasons is reported. */
typedef enum cake__acl_reason {
    CAKE__ACL_ALLOWED,
    CAKE__ACL_DENIED_COMMAND,
    CAKE__ACL_DENIED_KEY,
    CAKE__ACL_DENIED_CHANNEL,
    CAKE__ACL_DENIED_LOGIN, /* Only the log uses this reason. */
} cake__acl_reason_t;

typedef struct cake__acl_verdict {
    cake__acl_reason_t reason;
    size_t position; /* The argument at this position is the key or the channel that was denied. */
} cake__acl_verdict_t;

/* One selector has to allow the command together with all of its keys and channels. */
cake__acl_verdict_t cake__acl_check(cake_slice_t permissions, const cake__command_t *command, const cake_slice_t *argv,
                                    size_t argc);
/* Returns whether any selector has the channel, whatever its commands are. */
bool cake__acl_has_channel(cake_slice_t permissions, cake_slice_t name, bool is_pattern);

#endif
