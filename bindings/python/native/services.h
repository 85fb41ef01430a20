/* services.h connects shard services to Python. cffi reads this file too, so it has no directives.
 *
 * Lists cross the boundary as *items*: each item is an item_t, followed by its key and its value. */

enum { SHARD_OPEN, SHARD_APPLY, SHARD_QUERY, SHARD_KEYS, SHARD_CLOSE, SHARD_DROP };

typedef struct {
    uint32_t key_len, value_len;
    int64_t kind;    /* This is CHANGE_PUT, CHANGE_DELETE or CHANGE_EXPIRED, or the error of an answer. */
    uint64_t number; /* This is the version of a change, or the shard of an answer. */
    uint64_t expires_ms;
} item_t;

/* Returns a service with its callbacks, or NULL. Release it with callback_kind_free once the node has stopped. The state
 * of a callback is its shard. The input of SHARD_APPLY is an item whose value is the position, and then the changes. The
 * result of SHARD_KEYS has an item for each key. */
cake_shard_service_t *shard_service_new(callback_host_t *host, unsigned number, bool has_keys);

/* This struct is the argument of the callbacks of cake_instance_options_t. */
typedef struct {
    cake_storage_t *storage;
    cake_shard_service_t **services;
    size_t service_count;
} instance_start_t;

int on_open_store(cake_storage_t **storage, void *start);
int on_prepare(cake_instance_t *instance, void *start);

/* Posts a letter whose value is an item with the error and the message of the call, and then an item for each shard. */
void on_shard_answers(int err, const char *message, const cake_shard_answer_t *const *answers, size_t count,
                      void *letter);
