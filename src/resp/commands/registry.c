#include "resp/commands/registry.h"

/* clang-format off */
const cake__data_type_t cake__data_types[CAKE__KEY_KINDS] = {
    [CAKE__KEY_NONE]   = {"none",   "",          'g', true},
    [CAKE__KEY_STRING] = {"string", "embstr",    '$', false, CAKE_RDB_STRING, cake__dump_string,  cake__restore_string},
    [CAKE__KEY_HASH]   = {"hash",   "hashtable", 'h', false, CAKE_RDB_HASH,   cake__dump_items,   cake__restore_items},
    [CAKE__KEY_SET]    = {"set",    "hashtable", 's', true,  CAKE_RDB_SET,    cake__dump_items,   cake__restore_items},
    [CAKE__KEY_SORTED] = {"zset",   "skiplist",  'z', true,  CAKE_RDB_ZSET,   cake__dump_items,   cake__restore_items},
    [CAKE__KEY_LIST]   = {"list",   "quicklist", 'l', true,  CAKE_RDB_LIST,   cake__dump_items,   cake__restore_items},
    [CAKE__KEY_STREAM] = {"stream", "stream",    't', false, CAKE_RDB_STREAM, cake__dump_stream,  cake__restore_stream},
};
/* clang-format on */

const cake__group_description_t cake__command_groups[] = {
    [GROUP_CONNECTION] = {"connection", ACL_CONNECTION},
    [GROUP_CLUSTER] = {"cluster", ACL_CONNECTION},
    [GROUP_SENTINEL] = {"sentinel"},
    [GROUP_SERVER] = {"server"},
    [GROUP_TRANSACTIONS] = {"transactions", ACL_TRANSACTION},
    [GROUP_SCRIPTING] = {"scripting", ACL_SCRIPTING},
    [GROUP_PUBSUB] = {"pubsub", ACL_PUBSUB},
    [GROUP_GENERIC] = {"generic", ACL_KEYSPACE},
    [GROUP_STRING] = {"string", ACL_STRING, CAKE__KEY_STRING},
    [GROUP_BITMAP] = {"bitmap", ACL_BITMAP, CAKE__KEY_STRING},
    [GROUP_HYPERLOGLOG] = {"hyperloglog", ACL_HYPERLOGLOG, CAKE__KEY_STRING},
    [GROUP_HASH] = {"hash", ACL_HASH, CAKE__KEY_HASH},
    [GROUP_LIST] = {"list", ACL_LIST, CAKE__KEY_LIST},
    [GROUP_SET] = {"set", ACL_SET, CAKE__KEY_SET},
    [GROUP_SORTED_SET] = {"sorted-set", ACL_SORTED_SET, CAKE__KEY_SORTED},
    [GROUP_GEO] = {"geo", ACL_GEO, CAKE__KEY_SORTED},
    [GROUP_STREAM] = {"stream", ACL_STREAM, CAKE__KEY_STREAM},
    [GROUP_UNSUPPORTED] = {"unsupported"},
};

const char *const cake__acl_category_names[] = {
    "@read",      "@write", "@admin",     "@keyspace", "@string",    "@bitmap", "@hyperloglog", "@hash",
    "@list",      "@set",   "@sortedset", "@geo",      "@stream",    "@pubsub", "@connection",  "@transaction",
    "@scripting", "@fast",  "@slow",      "@blocking", "@dangerous", NULL};

extern const cake__command_t cake__bitmap_commands[], cake__describe_commands[], cake__expire_commands[],
    cake__geo_commands[], cake__hash_commands[], cake__hyperloglog_commands[], cake__keys_commands[],
    cake__list_commands[], cake__set_commands[], cake__sort_commands[], cake__stream_commands[],
    cake__string_commands[], cake__unsupported_commands[], cake__zset_commands[];

const cake__command_t *const cake__data_commands[] = {
    cake__bitmap_commands,      cake__describe_commands, cake__expire_commands,
    cake__geo_commands,         cake__hash_commands,     cake__hyperloglog_commands,
    cake__keys_commands,        cake__list_commands,     cake__set_commands,
    cake__sort_commands,        cake__stream_commands,   cake__string_commands,
    cake__unsupported_commands, cake__zset_commands,     NULL,
};
