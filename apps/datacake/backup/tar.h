/* tar.h converts between a backup directory and a tar archive, and holds at most one chunk in memory.
 *
 * The archive has the ustar format of POSIX, and contains only regular files. Each file is a header block followed by
 * its bytes, padded to whole blocks. A block of zeros ends the archive. A size of 8 GiB or more does not fit into the
 * octal field of the header, and is written in base 256, as GNU tar does.
 *
 * The chunks of the sharded keyspaces (chunks.h) follow the other files. If a node fails to read a chunk, it sends the
 * file TAR_ERROR_NAME with the reason, and breaks the connection. */
#ifndef DATACAKE_APP_BACKUP_TAR_H
#define DATACAKE_APP_BACKUP_TAR_H

#include <sys/types.h>

#include "common/text.h"
#include "datadir/for_server.h"

#define TAR_BLOCK_BYTES 512u
#define TAR_ERROR_NAME  "error"

/* Fills in the header of a file. The name must be shorter than CAKE__BACKUP_NAME_MAX. */
void tar_format_header(char block[TAR_BLOCK_BYTES], const char *name, uint64_t size, uint64_t modified_s);

/* Reads a header. Returns false unless the block is the intact header of a file that a backup can have. */
bool tar_parse_header(const char block[TAR_BLOCK_BYTES], char name[CAKE__BACKUP_NAME_MAX], uint64_t *size);

/* ---- Packing ----------------------------------------------------------------------------------------------------- */

typedef struct tar_packer tar_packer_t;

/* Opens all files of the backup in dir, so the caller may remove the directory afterwards. Returns NULL and sets errno
 * if that fails. */
tar_packer_t *tar_packer_open(const char *dir);

/* A function of this type provides the next chunk, or an empty one at the end. It may block. It returns NULL, or the
 * reason for a failure. The chunk and the reason stay valid until the next call. */
typedef const char *(*tar_chunk_fn)(void *arg, uint64_t number, cake_slice_t *chunk);

/* Appends chunks to the archive. */
void tar_packer_add_chunks(tar_packer_t *packer, tar_chunk_fn next, void *arg);

/* Returns the number of bytes of the archive that have not been read yet, without the chunks that are not fetched. */
uint64_t tar_packer_left(const tar_packer_t *packer);

/* Returns whether chunks may follow that tar_packer_left does not count yet. */
bool tar_packer_expects_chunks(const tar_packer_t *packer);

/* Returns whether the next read would fetch a chunk. A caller that must not block then fetches it on another thread. */
bool tar_packer_needs_chunk(const tar_packer_t *packer);
void tar_packer_fetch_chunk(tar_packer_t *packer);

/* Returns the reason why a chunk could not be fetched, or NULL. */
const char *tar_packer_failure(const tar_packer_t *packer);

/* Reads the next bytes of the archive. Returns their number, 0 at the end, or -1 after a failed fetch or with
 * errno. */
ssize_t tar_packer_read(tar_packer_t *packer, char *out, size_t max);

/* Frees the packer, which may be NULL. */
void tar_packer_close(tar_packer_t *packer);

/* ---- Unpacking --------------------------------------------------------------------------------------------------- */

typedef struct tar_unpacker {
    /* The files go to this directory. If it is NULL, they are skipped. */
    const char *dir;
    /* The chunks go to this sink instead. */
    cake__chunk_sink_t *chunks;
    /* This is the name of the current file. `held` collects that file if it is a chunk or TAR_ERROR_NAME. */
    char name[CAKE__BACKUP_NAME_MAX];
    bool is_holding;
    text_t held;
    /* This many bytes of the next header have arrived. */
    size_t header_len;
    char header[TAR_BLOCK_BYTES];
    /* This is the path of the current file, and its descriptor or -1. */
    char path[CAKE__BACKUP_PATH_MAX];
    int file;
    /* This many bytes of the current file, and then of its padding, have not arrived yet. */
    uint64_t data_left, padding_left;
    /* The end of the archive has arrived, and all files are durable. */
    bool is_complete;
} tar_unpacker_t;

#define TAR_UNPACKER_INIT(directory, sink) ((tar_unpacker_t){.dir = (directory), .chunks = (sink), .file = -1})

/* Unpacks the next bytes of an archive. Returns 0, CAKE_ECORRUPT if a header is invalid, CAKE_EIO with errno,
 * CAKE_ECANCELED with the sender's reason in `held`, or the exit status of the sink. */
int tar_unpacker_write(tar_unpacker_t *unpacker, const char *data, size_t len);

/* Closes the current file, and frees `held`. */
void tar_unpacker_close(tar_unpacker_t *unpacker);

#endif
