/* inbox.h: a queue of RPC events from a node's loop thread to the Python thread that handles them.
 *
 * The mailbox of glue.h passes every result through one Python thread. An inbox wakes its consumer directly, which
 * saves a thread switch for each call. An asyncio event loop polls the inbox's file descriptor. Other threads wait in
 * inbox_take. cffi reads this file too, so it has no directives. */

typedef struct inbox inbox_t;

/* In the buffer that inbox_take fills, each header is followed by the event's data, without padding. */
typedef struct {
    uint64_t id;          /* The operation that has completed, or the incoming call. */
    int64_t number;       /* An error code if it is negative. For an incoming call, the index of the method. */
    uint64_t deadline_ns; /* The deadline of an incoming call by CLOCK_MONOTONIC, or 0. */
    uint64_t len;         /* The length of the data. */
} inbox_header_t;

inbox_t *inbox_new(bool is_polled); /* Returns NULL and sets errno after an error. */
void inbox_release(inbox_t *inbox); /* Drops a reference. The last reference frees the inbox. */
int inbox_fd(const inbox_t *inbox); /* Returns the descriptor of a polled inbox. */

/* Moves events into the buffer and returns their total size. A polled inbox returns as many events as fit, and never
 * waits. Any other inbox waits for one event, and may return 0, for example after a signal. A result above `size` is
 * the size that the first event requires, and nothing was moved. Returns -1 if the inbox is closed and empty. */
int64_t inbox_take(inbox_t *inbox, char *buffer, size_t size);

/* ---- for the producer ---- */

/* An event is one allocation, which inbox_take frees. Its data follows the struct. */
typedef struct inbox_event {
    struct inbox_event *next;
    inbox_header_t header;
} inbox_event_t;

inbox_event_t *inbox_event_new(uint64_t id, int64_t number, cake_slice_t data); /* Copies the data. May return NULL. */

inbox_t *inbox_retain(inbox_t *inbox);                 /* Adds a reference, and returns the argument. */
bool inbox_push(inbox_t *inbox, inbox_event_t *event); /* Returns true if the caller must call inbox_wake. */
void inbox_wake(inbox_t *inbox);
size_t inbox_count(inbox_t *inbox);
bool inbox_withdraw(inbox_t *inbox, uint64_t id); /* Deletes an event. Returns false if a consumer has taken it. */
void inbox_close(inbox_t *inbox);
