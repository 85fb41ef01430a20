/* socket_file.h: creates and removes the file of a listening Unix socket. */
#ifndef CAKE_UV_SOCKET_FILE_H
#define CAKE_UV_SOCKET_FILE_H

#include <sys/types.h>

#include <datacake/env.h>

typedef struct {
    char path[CAKE_UNIX_PATH_MAX + 1]; /* The path is empty if no file was created. */
    dev_t device;                      /* The device and the inode distinguish the file from a later one. */
    ino_t inode;
} cake__socket_file_t;

/* Creates the file, and stores a nonblocking socket that listens on it in *out. After an error, the function has logged
 * the reason and returns a code of listen_unix in <datacake/env.h>. */
int cake__socket_file_listen(cake__socket_file_t *file, const char *path, unsigned mode, int backlog,
                             const cake_log_t *log, int *out);

/* Removes the file, unless another file has replaced it. The socket must still be open, because the file system could
 * otherwise reuse the inode. */
void cake__socket_file_remove(cake__socket_file_t *file);

#endif
