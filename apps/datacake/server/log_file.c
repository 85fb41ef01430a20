#include "server/log_file.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static bool is_current(const char *path)
{
    struct stat named, used;
    return stat(path, &named) == 0 && fstat(STDERR_FILENO, &used) == 0 && named.st_dev == used.st_dev &&
           named.st_ino == used.st_ino;
}

/* Without O_NONBLOCK, opening a named pipe would wait for its reader. */
void log_file_follow(log_file_t *file, const log_t *log)
{
    if (file->path == NULL || is_current(file->path))
        return;
    const int opened = open(file->path, O_WRONLY | O_APPEND | O_CREAT | O_NONBLOCK | O_NOCTTY | O_CLOEXEC, 0644);
    const bool has_failed = opened < 0 || dup2(opened, STDERR_FILENO) < 0;
    if (has_failed && !file->is_failing)
        log_line(log, CAKE_LOG_WARN,
                 "cannot open the logfile %s: %s; the log continues here until the node can write to that file",
                 file->path, strerror(errno));
    file->is_failing = has_failed;
    file->was_opened |= !has_failed;
    if (opened > STDERR_FILENO)
        close(opened);
}
