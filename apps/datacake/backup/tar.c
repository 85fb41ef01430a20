/* tar.c packs and unpacks the archive of a backup, as tar.h describes. */
#include "backup/job.h"
#include "backup/tar.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

/* POSIX ends an archive with two blocks of zeros. */
#define TRAILER_BYTES (UINT64_C(2) * TAR_BLOCK_BYTES)
#define BASE_256      0x80u
/* An unpacked file is synced after this many bytes. One sync of a whole file could exceed the sender's idle timeout. */
#define SYNC_BYTES (UINT64_C(32) << 20)

/* These are the fields of a ustar header. Numbers are octal text. */
typedef struct tar_header {
    char name[100], mode[8], owner[8], group[8], size[12], modified[12], checksum[8];
    char type;
    char link[100], magic[6], version[2], unused[247];
} tar_header_t;

_Static_assert(sizeof(tar_header_t) == TAR_BLOCK_BYTES, "A header is one block.");

static uint64_t padding_of(uint64_t size)
{
    return (TAR_BLOCK_BYTES - size % TAR_BLOCK_BYTES) % TAR_BLOCK_BYTES;
}

static size_t at_most(size_t len, uint64_t limit)
{
    return len < limit ? len : (size_t)limit;
}

/* ---- Headers ----------------------------------------------------------------------------------------------------- */

static void format_number(char *field, size_t len, uint64_t number)
{
    const bool is_octal = number >> 3 * (len - 1) == 0;
    memset(field, 0, len);
    for (size_t i = is_octal ? len - 1 : len; i-- > 0; number >>= is_octal ? 3 : 8)
        field[i] = (char)(is_octal ? '0' + (number & 7) : number & 0xff);
    if (!is_octal)
        field[0] = (char)BASE_256;
}

/* Reads what format_number has written. The checksum of the header covers the field. */
static uint64_t parse_field(const char *field, size_t len)
{
    uint64_t number = 0;
    if ((unsigned char)field[0] == BASE_256)
        for (size_t i = 1; i < len; i++)
            number = number << 8 | (unsigned char)field[i];
    else
        for (size_t i = 0; i < len && field[i] >= '0' && field[i] <= '7'; i++)
            number = number << 3 | (unsigned)(field[i] - '0');
    return number;
}

/* The checksum is the sum of all bytes, with spaces in place of the checksum itself. */
static uint64_t sum_header(tar_header_t header)
{
    uint64_t sum = 0;
    memset(header.checksum, ' ', sizeof header.checksum);
    for (size_t i = 0; i < sizeof header; i++)
        sum += ((const unsigned char *)&header)[i];
    return sum;
}

void tar_format_header(char block[TAR_BLOCK_BYTES], const char *name, uint64_t size, uint64_t modified_s)
{
    tar_header_t header = {.mode = "0000600",
                           .owner = "0000000",
                           .group = "0000000",
                           .type = '0',
                           .magic = "ustar",
                           .version = {'0', '0'}};
    snprintf(header.name, sizeof header.name, "%s", name);
    format_number(header.size, sizeof header.size, size);
    format_number(header.modified, sizeof header.modified, modified_s);
    format_number(header.checksum, sizeof header.checksum, sum_header(header));
    memcpy(block, &header, sizeof header);
}

bool tar_parse_header(const char block[TAR_BLOCK_BYTES], char name[CAKE__BACKUP_NAME_MAX], uint64_t *size)
{
    tar_header_t header;
    memcpy(&header, block, sizeof header);
    memcpy(name, header.name, CAKE__BACKUP_NAME_MAX - 1);
    name[CAKE__BACKUP_NAME_MAX - 1] = 0;
    *size = parse_field(header.size, sizeof header.size);
    return parse_field(header.checksum, sizeof header.checksum) == sum_header(header) && header.type == '0' &&
           (cake__manifest_is_valid_name(name) || cake__chunks_is_name(name) || strcmp(name, TAR_ERROR_NAME) == 0);
}

/* ---- Packing ----------------------------------------------------------------------------------------------------- */

struct tar_packer {
    cake__backup_files_t files;
    /* The files from `current` up to `opened` are open. */
    size_t current, opened;
    int descriptors[CAKE__BACKUP_FILES_MAX];
    uint64_t sizes[CAKE__BACKUP_FILES_MAX];
    /* This many bytes of the current file's header, data and padding have been read. */
    uint64_t offset;
    uint64_t left;
    uint64_t created_s;
    tar_chunk_fn next_chunk; /* This is NULL after the last chunk. */
    void *arg;
    uint64_t chunk_count;
    cake_slice_t chunk; /* This chunk is the current file, unless it is empty. */
    const char *failure;
};

static bool open_next_file(tar_packer_t *packer, const char *dir)
{
    char path[CAKE__BACKUP_PATH_MAX];
    struct stat status;
    const size_t index = packer->opened;
    snprintf(path, sizeof path, "%s/%s", dir, packer->files.names[index]);
    packer->descriptors[index] = open(path, O_RDONLY | O_CLOEXEC);
    if (packer->descriptors[index] < 0)
        return false;
    packer->opened++;
    if (fstat(packer->descriptors[index], &status) != 0)
        return false;
    packer->sizes[index] = (uint64_t)status.st_size;
    packer->left += TAR_BLOCK_BYTES + packer->sizes[index] + padding_of(packer->sizes[index]);
    return true;
}

tar_packer_t *tar_packer_open(const char *dir)
{
    tar_packer_t *packer = calloc(1, sizeof *packer);
    if (packer == NULL)
        return NULL;
    packer->left = TRAILER_BYTES;
    packer->created_s = (uint64_t)time(NULL);
    bool is_open = cake__manifest_list_files(dir, &packer->files);
    while (is_open && packer->opened < packer->files.count)
        is_open = open_next_file(packer, dir);
    if (is_open)
        return packer;
    const int error = errno;
    tar_packer_close(packer);
    errno = error;
    return NULL;
}

uint64_t tar_packer_left(const tar_packer_t *packer)
{
    return packer->left;
}

static ssize_t read_zeros(char *out, size_t len)
{
    memset(out, 0, len);
    return (ssize_t)len;
}

void tar_packer_add_chunks(tar_packer_t *packer, tar_chunk_fn next, void *arg)
{
    packer->next_chunk = next;
    packer->arg = arg;
}

bool tar_packer_expects_chunks(const tar_packer_t *packer)
{
    return packer->next_chunk != NULL;
}

bool tar_packer_needs_chunk(const tar_packer_t *packer)
{
    return packer->current == packer->opened && packer->chunk.len == 0 && packer->next_chunk != NULL;
}

void tar_packer_fetch_chunk(tar_packer_t *packer)
{
    packer->failure = packer->next_chunk(packer->arg, packer->chunk_count, &packer->chunk);
    if (packer->failure != NULL || packer->chunk.len == 0)
        packer->next_chunk = NULL;
    else
        packer->left += TAR_BLOCK_BYTES + packer->chunk.len + padding_of(packer->chunk.len);
}

const char *tar_packer_failure(const tar_packer_t *packer)
{
    return packer->failure;
}

static ssize_t read_current_file(tar_packer_t *packer, char *out, size_t max)
{
    const bool is_chunk = packer->current == packer->opened;
    const uint64_t size = is_chunk ? packer->chunk.len : packer->sizes[packer->current];
    const uint64_t data_end = TAR_BLOCK_BYTES + size, end = data_end + padding_of(size);
    ssize_t len;
    if (packer->offset < TAR_BLOCK_BYTES) {
        char header[TAR_BLOCK_BYTES], name[CAKE__BACKUP_NAME_MAX];
        cake__chunks_format_name(packer->chunk_count, name);
        tar_format_header(header, is_chunk ? name : packer->files.names[packer->current], size, packer->created_s);
        len = (ssize_t)at_most(max, TAR_BLOCK_BYTES - packer->offset);
        memcpy(out, header + packer->offset, (size_t)len);
    } else if (packer->offset >= data_end) {
        len = read_zeros(out, at_most(max, end - packer->offset));
    } else if (is_chunk) {
        len = (ssize_t)at_most(max, data_end - packer->offset);
        memcpy(out, (const char *)packer->chunk.data + (packer->offset - TAR_BLOCK_BYTES), (size_t)len);
    } else {
        errno = EIO; /* This error applies if the file has become shorter. */
        len = read(packer->descriptors[packer->current], out, at_most(max, data_end - packer->offset));
    }
    if (len <= 0)
        return -1;
    packer->offset = (packer->offset + (uint64_t)len) % end;
    if (packer->offset == 0 && is_chunk) {
        packer->chunk.len = 0;
        packer->chunk_count++;
    } else if (packer->offset == 0) {
        close(packer->descriptors[packer->current++]);
    }
    return len;
}

ssize_t tar_packer_read(tar_packer_t *packer, char *out, size_t max)
{
    if (tar_packer_needs_chunk(packer))
        tar_packer_fetch_chunk(packer);
    if (packer->failure != NULL)
        return -1;
    const ssize_t len = packer->current < packer->opened || packer->chunk.len > 0
                            ? read_current_file(packer, out, max)
                            : read_zeros(out, at_most(max, packer->left));
    if (len > 0)
        packer->left -= (uint64_t)len;
    return len;
}

void tar_packer_close(tar_packer_t *packer)
{
    if (packer == NULL)
        return;
    for (size_t i = packer->current; i < packer->opened; i++)
        close(packer->descriptors[i]);
    free(packer);
}

/* ---- Unpacking --------------------------------------------------------------------------------------------------- */

static void find_parent(const tar_unpacker_t *unpacker, char parent[CAKE__BACKUP_PATH_MAX])
{
    snprintf(parent, CAKE__BACKUP_PATH_MAX, "%.*s", (int)(strrchr(unpacker->path, '/') - unpacker->path),
             unpacker->path);
}

static int finish_file(tar_unpacker_t *unpacker)
{
    char parent[CAKE__BACKUP_PATH_MAX];
    find_parent(unpacker, parent);
    if (fsync(unpacker->file) != 0 || cake__dir_sync(parent) != 0)
        return CAKE_EIO;
    tar_unpacker_close(unpacker);
    return 0;
}

static int finish_held(tar_unpacker_t *unpacker)
{
    unpacker->is_holding = false;
    errno = ENOMEM;
    if (unpacker->held.failed)
        return CAKE_EIO;
    if (!cake__chunks_is_name(unpacker->name))
        return CAKE_ECANCELED;
    return job_exit_status(cake__chunks_add(unpacker->chunks, (cake_slice_t){unpacker->held.data, unpacker->held.len}));
}

static int begin_file(tar_unpacker_t *unpacker)
{
    static const char zeros[TAR_BLOCK_BYTES];
    char *name = unpacker->name, parent[CAKE__BACKUP_PATH_MAX];
    unpacker->header_len = 0;
    unpacker->is_complete = memcmp(unpacker->header, zeros, sizeof zeros) == 0;
    if (unpacker->is_complete)
        return 0;
    if (!tar_parse_header(unpacker->header, name, &unpacker->data_left))
        return CAKE_ECORRUPT;
    unpacker->padding_left = padding_of(unpacker->data_left);
    unpacker->is_holding = !cake__manifest_is_valid_name(name);
    text_clear(&unpacker->held);
    if (unpacker->is_holding)
        return unpacker->data_left > 0 && unpacker->data_left <= CAKE_SHARD_CHUNK_MAX ? 0 : CAKE_ECORRUPT;
    if (unpacker->dir == NULL)
        return 0;
    snprintf(unpacker->path, sizeof unpacker->path, "%s/%s", unpacker->dir, name);
    find_parent(unpacker, parent);
    if (mkdir(parent, 0700) != 0 && errno != EEXIST)
        return CAKE_EIO;
    unpacker->file = open(unpacker->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    return unpacker->file >= 0 ? 0 : CAKE_EIO;
}

/* Consumes bytes of one header, file or padding, and reduces *len to their number. */
static int unpack_piece(tar_unpacker_t *unpacker, const char *data, size_t *len)
{
    if (unpacker->data_left > 0 && unpacker->file < 0) {
        *len = at_most(*len, unpacker->data_left);
        unpacker->data_left -= *len;
        if (unpacker->is_holding)
            text_append(&unpacker->held, data, *len);
        return unpacker->is_holding && unpacker->data_left == 0 ? finish_held(unpacker) : 0;
    }
    if (unpacker->data_left > 0) {
        const ssize_t written = write(unpacker->file, data, at_most(*len, unpacker->data_left));
        if (written < 0)
            return CAKE_EIO;
        *len = (size_t)written;
        const bool is_sync_due = unpacker->data_left % SYNC_BYTES < *len;
        unpacker->data_left -= *len;
        return is_sync_due && fdatasync(unpacker->file) != 0 ? CAKE_EIO : 0;
    }
    if (unpacker->padding_left > 0) {
        *len = at_most(*len, unpacker->padding_left);
        unpacker->padding_left -= *len;
        return 0;
    }
    if (unpacker->file >= 0 && finish_file(unpacker) != 0)
        return CAKE_EIO;
    *len = at_most(*len, TAR_BLOCK_BYTES - unpacker->header_len);
    memcpy(unpacker->header + unpacker->header_len, data, *len);
    unpacker->header_len += *len;
    return unpacker->header_len == TAR_BLOCK_BYTES ? begin_file(unpacker) : 0;
}

int tar_unpacker_write(tar_unpacker_t *unpacker, const char *data, size_t len)
{
    int err = 0;
    for (size_t at = 0, piece = 0; at < len && err == 0 && !unpacker->is_complete; at += piece) {
        piece = len - at;
        err = unpack_piece(unpacker, data + at, &piece);
    }
    return err;
}

void tar_unpacker_close(tar_unpacker_t *unpacker)
{
    if (unpacker->file >= 0)
        close(unpacker->file);
    unpacker->file = -1;
    text_free(&unpacker->held);
}
