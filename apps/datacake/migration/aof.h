/* aof.h parses the two text formats of Redis persistence: the commands of an append-only file, and the manifest that
 * lists the files of an append-only directory. Neither parser does I/O of its own.
 *
 *   #TS:1700000000\r\n                           file appendonly.aof.2.base.rdb seq 2 type b
 *   *2\r\n$3\r\nDEL\r\n$1\r\nk\r\n               file appendonly.aof.5.incr.aof seq 5 type i */
#ifndef DATACAKE_APP_AOF_H
#define DATACAKE_APP_AOF_H

#include "redis_client/problem.h"
#include "redis_client/resp.h"

#include <datacake/rdb.h>

#define AOF_FILES_MAX 256u
#define AOF_NAME_MAX  256u

/* Receives a command of at least one word. Returns false after it has set the problem. */
typedef bool (*aof_command_fn)(void *arg, resp_words_t command);

typedef struct aof_input {
    const char *name;       /* Messages call the file by this name. */
    uint64_t offset;        /* The commands begin at this offset of the file. */
    cake_slice_t first;     /* These bytes have been read already, and come before those of `read`. */
    cake_rdb_input_fn read; /* If the function fails, it must have set the problem. */
    void *read_arg;
} aof_input_t;

/* Returns whether a file that begins with these bytes consists of commands. Four bytes are enough. */
bool aof_is_file(cake_slice_t start);

/* Calls on_command for each command except MULTI and EXEC. A file that ends inside a transaction is truncated. */
bool aof_read(const aof_input_t *input, aof_command_fn on_command, void *arg, problem_t *problem);

typedef struct aof_manifest {
    char names[AOF_FILES_MAX][AOF_NAME_MAX]; /* Redis loads the files in this order. */
    size_t count;
    uint64_t last_sequence; /* This is the number of the last incremental file, or 0 if there is no such file. */
} aof_manifest_t;

/* Parses the text of a manifest. Messages call the manifest by `name`. */
bool aof_manifest_parse(cake_slice_t text, const char *name, aof_manifest_t *out, problem_t *problem);

#endif
