/* import.h: sends what a file has to a node: documents for `datacake import`, keys for `datacake del`. */
#ifndef DATACAKE_APP_CLI_IMPORT_H
#define DATACAKE_APP_CLI_IMPORT_H

#include "command.h"
#include "input/format.h"

/* The flags that import_run reads. */
#define IMPORT_FLAGS                                                                                                   \
    {"consistency", "LEVEL",                                                                                           \
     "Sets the consistency level of the writes: none, one, two, three, quorum, local_quorum, each_quorum or all. "     \
     "Default: quorum."},                                                                                              \
        {"skip", "N", "Skips the first N documents or keys of the file, to resume an interrupted run. Default: 0."},   \
        {"encoding", "NAME",                                                                                           \
         "Sets the character encoding of the file, as an iconv name such as windows-1252. Default: UTF-8, UTF-16 or "  \
         "UTF-32, detected automatically."},                                                                           \
        {"workers", "N",                                                                                               \
         "Sends N requests in parallel. If N is above 1 and a key occurs twice in the file, either line may win. "     \
         "Default: 1."},                                                                                               \
        {"progress", "KIND",                                                                                           \
         "Selects the progress display: bar, lines or none. Default: bar on a terminal, otherwise lines."},            \
    {                                                                                                                  \
        "json", NULL, "Prints the result as JSON."                                                                     \
    }

/* kind: UNKNOWN to find out; KEYS deletes. */
int import_run(const args_t *args, const char *keyspace, const char *path, format_kind_t kind);

#endif
