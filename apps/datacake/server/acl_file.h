/* acl_file.h collects the users that a redis.conf defines into one ACL file, for the Redis port. */
#ifndef DATACAKE_APP_SERVER_ACL_FILE_H
#define DATACAKE_APP_SERVER_ACL_FILE_H

#include "common/text.h"
#include "resp/server/for_server.h"

/* A member that is NULL adds nothing. */
typedef struct acl_sources {
    const char *path;          /* This is the path of the aclfile. */
    const char *lines;         /* These are the `user` lines of redis.conf. */
    const char *denials;       /* These rules stand for rename-command. */
    const char *password_rule; /* This rule stands for requirepass. */
    bool opens_channels;       /* acl-pubsub-default is allchannels. */
} acl_sources_t;

typedef struct acl_file {
    text_t text;
    cake__redis_acl_t users; /* This struct points to the text and to the sources. */
    cake__redis_acl_summary_t summary;
} acl_file_t;

/* Reads and checks the users. Returns false after an error, which the summary describes. Call acl_file_free in any
 * case. */
bool acl_file_read(const acl_sources_t *sources, acl_file_t *file);
void acl_file_free(acl_file_t *file);

#endif
