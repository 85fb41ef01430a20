#include "uv/socket_file.h"

#include <errno.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "uv/loop.h"

_Static_assert(CAKE_UNIX_PATH_MAX < sizeof((struct sockaddr_un){0}).sun_path, "an address holds the longest path");

static int open_socket(void)
{
    return socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
}

/* A killed process leaves its socket file behind. Only a refused connection proves that the file is stale: a full
 * backlog or missing permissions may hide a running server. Returns 0 if the path is free now, or an errno value. */
static int remove_if_stale(const struct sockaddr_un *addr)
{
    struct stat status;
    if (lstat(addr->sun_path, &status) != 0)
        return errno == ENOENT ? 0 : errno;
    if (!S_ISSOCK(status.st_mode))
        return ENOTSOCK;
    const int probe = open_socket();
    if (probe < 0)
        return errno;
    const int err = connect(probe, (const struct sockaddr *)addr, sizeof *addr) == 0 ? 0 : errno;
    close(probe);
    if (err == ECONNREFUSED || err == ENOENT)
        return unlink(addr->sun_path) == 0 || errno == ENOENT ? 0 : errno;
    return err == EACCES ? EACCES : EADDRINUSE;
}

/* No client can connect before listen(), so the permissions apply to every connection. Returns 0 or an errno value. */
static int bind_and_listen(cake__socket_file_t *file, int socket, const char *path, unsigned mode, int backlog)
{
    struct sockaddr_un addr = {.sun_family = AF_UNIX};
    struct stat status;
    const size_t size = strlen(path) + 1;
    memcpy(addr.sun_path, path, size);
    const int err = remove_if_stale(&addr);
    if (err != 0)
        return err;
    if (bind(socket, (const struct sockaddr *)&addr, sizeof addr) != 0 || lstat(path, &status) != 0)
        return errno;
    memcpy(file->path, path, size);
    file->device = status.st_dev;
    file->inode = status.st_ino;
    return (mode == 0 || chmod(path, (mode_t)mode) == 0) && listen(socket, backlog) == 0 ? 0 : errno;
}

static int report(const cake_log_t *log, const char *path, int err)
{
    const char *reason = err == EADDRINUSE ? "another process listens on it; stop that process or choose another path"
                         : err == ENOTSOCK ? "the file exists and is not a socket; remove it or choose another path"
                         : err == ENOENT   ? "its directory does not exist"
                                           : uv_strerror(uv_translate_sys_error(err));
    cake__log(log, CAKE_LOG_ERROR, "cannot listen on the Unix socket %s: %s", path, reason);
    return err == ENOTSOCK ? CAKE_EINVAL : cake__uv_err(uv_translate_sys_error(err));
}

int cake__socket_file_listen(cake__socket_file_t *file, const char *path, unsigned mode, int backlog,
                             const cake_log_t *log, int *out)
{
    const size_t len = strlen(path);
    file->path[0] = '\0';
    if (len == 0 || len > CAKE_UNIX_PATH_MAX) {
        cake__log(log, CAKE_LOG_ERROR, "cannot listen on a Unix socket whose path has %zu bytes: it must have 1 to %u",
                  len, CAKE_UNIX_PATH_MAX);
        return CAKE_EINVAL;
    }
    const int socket = open_socket();
    if (socket < 0)
        return report(log, path, errno);
    const int err = bind_and_listen(file, socket, path, mode, backlog);
    if (err != 0) {
        cake__socket_file_remove(file);
        close(socket);
        return report(log, path, err);
    }
    *out = socket;
    return 0;
}

void cake__socket_file_remove(cake__socket_file_t *file)
{
    struct stat status;
    if (file->path[0] != '\0' && lstat(file->path, &status) == 0 && status.st_dev == file->device &&
        status.st_ino == file->inode)
        (void)unlink(file->path);
    file->path[0] = '\0';
}
