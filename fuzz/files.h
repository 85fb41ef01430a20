/* files.h passes an input to the parsers that need a file or a string. */
#ifndef CAKE_FUZZ_FILES_H
#define CAKE_FUZZ_FILES_H

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/base.h"

#define DIR_TEMPLATE    "/dev/shm/datacake-fuzz-XXXXXX"
#define FILE_PATH_BYTES (sizeof DIR_TEMPLATE + 64)

/* The caller removes the directory. */
static inline void make_dir(char dir[sizeof DIR_TEMPLATE])
{
    const bool is_made = mkdtemp(memcpy(dir, DIR_TEMPLATE, sizeof DIR_TEMPLATE)) != NULL;
    CAKE_ASSERT(is_made);
}

/* Unlike the product, the function does not wait for the disk. */
static inline void write_file(const char *dir, const char *name, cake_slice_t bytes)
{
    char path[FILE_PATH_BYTES];
    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    const int file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    const bool is_written = file >= 0 && write(file, bytes.data, bytes.len) == (ssize_t)bytes.len;
    CAKE_ASSERT(is_written);
    close(file);
}

/* Returns the bytes up to the first zero byte, in a block of exactly that size. The caller frees the block. */
static inline char *string_of(cake_slice_t bytes)
{
    const char *data = bytes.data == NULL ? "" : bytes.data, *zero = memchr(data, 0, bytes.len);
    const size_t len = zero == NULL ? bytes.len : (size_t)(zero - data);
    char *string = calloc(len + 1, 1); /* ASan's strict_string_checks rejects strndup on unterminated bytes. */
    CAKE_ASSERT(string != NULL);
    memcpy(string, data, len);
    return string;
}

/* Returns whether a message has some text, and fits into one line. */
static inline bool is_one_line(const char *message)
{
    return *message != '\0' && strchr(message, '\n') == NULL;
}

#endif
