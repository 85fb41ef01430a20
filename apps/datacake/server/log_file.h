/* log_file.h redirects standard error, and with it the log, to a file. */
#ifndef DATACAKE_APP_SERVER_LOG_FILE_H
#define DATACAKE_APP_SERVER_LOG_FILE_H

#include "common/log.h"

typedef struct log_file {
    const char *path; /* If the path is NULL, standard error stays as it is. */
    bool was_opened;  /* Standard error has been redirected. */
    bool is_failing;  /* The latest attempt to open the file has failed, and the log has said so. */
} log_file_t;

/* Opens the file unless standard error already refers to it. Call this function regularly, so that the log continues in
 * a new file after a rotation. Redis needs no signal for that either. */
void log_file_follow(log_file_t *file, const log_t *log);

#endif
