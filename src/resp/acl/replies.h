/* replies.h describes a user in the formats of ACL GETUSER and ACL LIST. */
#ifndef CAKE_RESP_ACL_REPLIES_H
#define CAKE_RESP_ACL_REPLIES_H

#include <datacake/users.h>

#include "resp/acl/users.h"
#include "resp/protocol/reply.h"

void cake__acl_reply_user(const cake__reply_t *reply, const cake__acl_user_t *user);
/* Appends the line of ACL LIST. Its rules recreate the user. */
void cake__acl_put_line(cake__buf_t *text, const cake__acl_user_t *user);
/* Returns the closest equivalent of a user of the users file, without a password. The result points into the buffer. */
cake__acl_user_t cake__acl_describe_file_user(const cake_user_t *user, cake__buf_t *permissions);

#endif
