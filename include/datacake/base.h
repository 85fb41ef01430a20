/* datacake/base.h: what all headers share: error codes, slices, addresses, the allocator and log hooks.
 *
 * Every call that can fail returns 0 or one of the negative codes below. Any thread may call anything here. */
#ifndef DATACAKE_BASE_H
#define DATACAKE_BASE_H

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* The initial value of an options struct; each has an INIT macro for it. It sets the size, from which the library knows
 * the version of the headers that your program was built with, and all else to zero. */
#ifdef __cplusplus
extern "C++" { /* even if a program includes this header inside extern "C" */
template <typename type> inline type cake_sized()
{
    type options = type();
    options.size = sizeof(type);
    return options;
}
}
#define CAKE_SIZED(type) cake_sized<type>()
#else
#define CAKE_SIZED(type)                                                                                               \
    {                                                                                                                  \
        .size = sizeof(type)                                                                                           \
    }
#endif

#ifdef __cplusplus
extern "C" {
#endif

#define CAKE_API __attribute__((visibility("default")))

/* The name of a function in the library, where it is not that in the source. A struct without `size` may get members at
 * its end. Functions that fill it then get a new name in the library, and programs that were built before go on calling
 * the old one, which knows the struct as it was. */
#define CAKE_SYMBOL(name)           __asm__(CAKE_SYMBOL_TEXT(__USER_LABEL_PREFIX__) name)
#define CAKE_SYMBOL_TEXT(prefix)    CAKE_SYMBOL_TEXT_OF(prefix)
#define CAKE_SYMBOL_TEXT_OF(prefix) #prefix

/* The version of these headers. Programs for 0.1.0 or later go on working with every later version, compiled again or
 * not (docs/reference/compatibility.md). */
#define CAKE_VERSION_MAJOR 0
#define CAKE_VERSION_MINOR 6
#define CAKE_VERSION_PATCH 0

/* Code, number, text. Nodes of different versions exchange the numbers, so a number is never used again. */
#define CAKE_ERRORS(X)                                                                                                 \
    X(EINVAL, -1, "invalid argument")                                                                                  \
    X(ENOMEM, -2, "out of memory")                                                                                     \
    X(ENOTFOUND, -3, "not found")                                                                                      \
    X(ETIMEDOUT, -4, "timed out")                                                                                      \
    X(ENOTENOUGHNODES, -5, "not enough live nodes for this consistency level; nothing was written")                    \
    X(ECONSISTENCY, -6, "consistency level not reached in time; the write is kept and continues to replicate")         \
    X(EDRIFT, -7, "timestamp too far ahead of the local wall clock")                                                   \
    X(EPARSE, -8, "cannot be parsed")                                                                                  \
    X(ETOOBIG, -9, "size limit exceeded")                                                                              \
    X(EBUSY, -10, "busy; try again")                                                                                   \
    X(EIO, -11, "input/output error")                                                                                  \
    X(ENOSPC, -12, "no space left in the storage backend")                                                             \
    X(ECORRUPT, -13, "stored or received data is damaged")                                                             \
    X(EDEADLK, -14, "a blocking call on the event loop thread would deadlock")                                         \
    X(ECLOSED, -15, "closed")                                                                                          \
    X(EUNAVAILABLE, -16, "service or method is not available")                                                         \
    X(EINTERNAL, -17, "internal error")                                                                                \
    X(ECONNECTION, -18, "connection failed or was lost")                                                               \
    X(EDUPLICATE, -19, "already in use")                                                                               \
    X(ECONFLICT, -20, "conflict: changed concurrently, or belongs to another owner")                                   \
    X(ECANCELED, -21, "canceled")                                                                                      \
    X(EADDRINUSE, -22, "address already in use")                                                                       \
    X(EUNAUTHENTICATED, -23, "not authenticated")                                                                      \
    X(EVERSION, -24, "unsupported format or protocol version")                                                         \
    X(ENOTJOINED, -25, "this node has not joined its cluster yet; try again")                                          \
    X(EUNCERTAIN, -26, "outcome unknown: the change may have been applied or may still be applied later")

enum cake_err {
#define CAKE_ERROR_ENUM(name, number, text) CAKE_##name = (number),
    CAKE_ERRORS(CAKE_ERROR_ENUM)
#undef CAKE_ERROR_ENUM
};

CAKE_API const char *cake_strerror(int err); /* never NULL; static text */
CAKE_API const char *cake_err_name(int err); /* "CAKE_EINVAL"; "CAKE_EUNKNOWN" if err is none of these */
CAKE_API const char *cake_version(void);     /* the version of the library that runs, "0.6.0"; static text */

/* Borrowed bytes. The function that gives or takes a slice says how long they must live. data may be NULL if len is
 * 0. */
typedef struct cake_slice {
    const void *data;
    size_t len;
} cake_slice_t;

static inline cake_slice_t cake_slice_str(const char *text) /* without its zero byte; NULL: empty */
{
    cake_slice_t slice = {text, text == NULL ? 0 : strlen(text)};
    return slice;
}

CAKE_API cake_slice_t cake_slice_from_str(const char *text); /* the same, not inline: for bindings */

/* The allocator hook. resize(ctx, NULL, n) allocates; resize(ctx, p, 0) frees and returns NULL; otherwise it works like
 * realloc, and if it fails, it returns NULL and the old block stays. It may be called from any thread that uses the
 * object it was given to. */
typedef struct cake_alloc {
    void *(*resize)(void *ctx, void *block, size_t size);
    void *ctx;
} cake_alloc_t;

typedef enum cake_log_level { CAKE_LOG_DEBUG, CAKE_LOG_INFO, CAKE_LOG_WARN, CAKE_LOG_ERROR } cake_log_level_t;

/* The log hook. message is one line without the newline, valid during the call. It may be called from any thread that
 * uses the object it was given to. */
typedef struct cake_log {
    void (*write)(void *ctx, cake_log_level_t level, const char *message);
    void *ctx;
    cake_log_level_t least; /* lines below this level are not even composed */
} cake_log_t;

/* A numeric address. As text: "127.0.0.1:7001" or "[::1]:7001". An IPv4 address is in the first four bytes of ip. */
typedef struct cake_addr {
    uint8_t family; /* 0 none, 4 or 6 */
    uint16_t port;
    uint8_t ip[16];
} cake_addr_t;

#define CAKE_ADDR_TEXT_MAX 64

CAKE_API int cake_addr_parse(const char *text, cake_addr_t *out); /* CAKE_EPARSE; numeric only, port required */
CAKE_API void cake_addr_format(const cake_addr_t *addr, char out[CAKE_ADDR_TEXT_MAX]);
CAKE_API bool cake_addr_equal(const cake_addr_t *a, const cake_addr_t *b);

#ifdef __cplusplus
}
#endif
#endif
