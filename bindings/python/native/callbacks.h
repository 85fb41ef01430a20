/* callbacks.h lets Python run the callbacks of state machines and shard services. cffi reads this file too, so it has no
 * directives.
 *
 * A worker thread of the C library never enters Python. It queues each callback at a host, and waits until a Python
 * thread has run the callback. A closing node can therefore abandon a callback that hangs. */

typedef struct callback_host callback_host_t;

/* This struct describes one callback. It stays valid until Python passes it back to callback_host_next. */
typedef struct {
    int op;
    unsigned kind;                    /* This is the number of the state machine class or of the service. */
    uint64_t state;                   /* This number identifies the state among those of its kind. */
    uint64_t index, time_ms, version; /* These members are those of cake_entry_t. */
    cake_slice_t input;
    void *source;      /* The bytes of the input come from this cake_input_t, unless it is NULL. */
    bool needs_thread; /* This member is true if no other Python thread is waiting for the next callback. */
} callback_t;

/* After an error, the result is the message of that error, or is empty. */
typedef struct {
    char *data;
    size_t len;
} callback_result_t;

/* Copies the callback, and waits until Python has run it. The caller frees result->data, also after an error. */
int callback_run(callback_host_t *host, const callback_t *call, callback_result_t *result);

/* Returns a host or NULL. gate is the node's gate, and must outlive the host. */
callback_host_t *callback_host_new(gate_t *gate);
void callback_host_free(callback_host_t *host);
void callback_kind_free(void *kind);

/* Completes the call `done`, which may be NULL, and waits for the next call. Returns NULL once the host is closed. */
callback_t *callback_host_next(callback_host_t *host, callback_t *done, int err, const char *output, size_t len);

/* Releases the Python threads. The node must have stopped. */
void callback_host_close(callback_host_t *host);
