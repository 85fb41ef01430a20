/* tar.h converts between a backup directory and a tar archive, in constant memory.
 *
 * The archive has the ustar format of POSIX, and contains only regular files. Each file is a header block followed by
 * its bytes, padded to whole blocks. A block of zeros ends the archive. A size of 8 GiB or more does not fit into the
 * octal field of the header, and is written in base 256, as GNU tar does. */
#ifndef DATACAKE_APP_BACKUP_TAR_H
#define DATACAKE_APP_BACKUP_TAR_H

#include <sys/types.h>

#include "backup/manifest.h"

#define TAR_BLOCK_BYTES 512u

/* Fills in the header of a file. The name must be shorter than BACKUP_NAME_MAX. */
void tar_format_header(char block[TAR_BLOCK_BYTES], const char *name, uint64_t size, uint64_t modified_s);

/* Reads a header. Returns false unless the block is the intact header of a file that a backup can have. */
bool tar_parse_header(const char block[TAR_BLOCK_BYTES], char name[BACKUP_NAME_MAX], uint64_t *size);

/* ---- Packing ----------------------------------------------------------------------------------------------------- */

typedef struct tar_packer tar_packer_t;

/* Opens all files of the backup in dir, so the caller may remove the directory afterwards. Returns NULL and sets errno
 * if that fails. */
tar_packer_t *tar_packer_open(const char *dir);

/* Returns the number of bytes of the archive that have not been read yet. */
uint64_t tar_packer_left(const tar_packer_t *packer);

/* Reads the next bytes of the archive. Returns their number, 0 at the end, or -1 and sets errno. */
ssize_t tar_packer_read(tar_packer_t *packer, char *out, size_t max);

/* Frees the packer, which may be NULL. */
void tar_packer_close(tar_packer_t *packer);

/* ---- Unpacking --------------------------------------------------------------------------------------------------- */

typedef struct tar_unpacker {
    const char *dir;
    /* This many bytes of the next header have arrived. */
    size_t header_len;
    char header[TAR_BLOCK_BYTES];
    /* This is the path of the current file, and its descriptor or -1. */
    char path[BACKUP_PATH_MAX];
    int file;
    /* This many bytes of the current file, and then of its padding, have not arrived yet. */
    uint64_t data_left, padding_left;
    /* The end of the archive has arrived, and all files are durable. */
    bool is_complete;
} tar_unpacker_t;

#define TAR_UNPACKER_INIT(directory) ((tar_unpacker_t){.dir = (directory), .file = -1})

/* Unpacks the next bytes of an archive. Returns 0, CAKE_ECORRUPT if a header is invalid, or CAKE_EIO with errno. */
int tar_unpacker_write(tar_unpacker_t *unpacker, const char *data, size_t len);

/* Closes the current file. */
void tar_unpacker_close(tar_unpacker_t *unpacker);

#endif
