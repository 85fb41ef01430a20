/* glue.h: what lets Python call the library safely. cffi reads this file too, so it has no directives.
 *
 * Gates: every call that takes a handle passes one, and who frees the handle shuts it first. That is done here and not
 * in Python, where a signal handler may run, or raise, between any two steps.
 *
 * Letters: callbacks never enter Python, so the loop thread never waits for the GIL. They put their result into the
 * node's mailbox, which a Python thread empties. */

typedef struct gate {
    struct gate *outer; /* of the node, for a watch or lock; it is passed too */
    int process;        /* a forked one has none of the node's threads */
    int is_shut, users; /* atomic */
} gate_t;

bool gate_enter(gate_t *gate); /* If this function returns true, the caller must leave with gate_count(gate, -1). */
void gate_count(gate_t *gate, int by);
bool gate_is_open(gate_t *gate);
bool gate_shut(gate_t *gate); /* waits for calls under way. True for the one caller that has to free the handle. */

/* This is_canceled callback reads a flag that cancellation_request sets. */
bool cancellation_is_requested(void *flag);

typedef struct mailbox mailbox_t;

/* A result, a change, a line of the log, or a row of a page. */
typedef struct letter {
    struct letter *next;
    mailbox_t *mailbox;
    uint64_t route; /* who waits for it; 0: the log */
    int err, kind;
    int64_t number;
    uint64_t version, expires_ms;
    cake_slice_t key, value, note;       /* note: the message of an error, the position of a change */
    cake_doc_t *doc;                     /* owned */
    cake_consistent_result_t *committed; /* The letter owns this result. */
} letter_t;

enum { CHANGE_PUT = -1, CHANGE_DELETE = -2, CHANGE_EXPIRED = -3, CHANGE_RESET = -4, CHANGE_SILENT = -5 };

/* Allocates the letter for the result of one call, or returns NULL without memory. */
letter_t *letter_new(mailbox_t *mailbox, uint64_t route);
void letter_free(letter_t *letter);
/* These callbacks fill such a letter and post it. The letter exists before the call, so no result is ever lost. */
void on_done(const cake_result_t *result, void *letter);
void on_counted(const cake_result_t *result, int64_t value, void *letter);
void on_agreed(const cake_register_result_t *result, void *letter);
void on_committed(int err, cake_consistent_result_t *result, void *letter);
void on_replied(int err, cake_slice_t replies, void *letter);

mailbox_t *mailbox_new(void);
void mailbox_free(mailbox_t *mailbox);
letter_t *mailbox_take(mailbox_t *mailbox); /* waits; NULL: the node has stopped, and all is taken */
void on_log(void *mailbox, cake_log_level_t level, const char *message);
/* Opens the instance, and copies it to *parts, because another thread may close it as soon as the call has returned. */
int node_open(gate_t *gate, const cake_instance_options_t *options, cake_instance_t **instance, cake_instance_t *parts,
              cake_cluster_outcome_t *outcome);
void node_close(gate_t *gate, cake_instance_t **instance, mailbox_t *mailbox); /* any number of times */

/* The argument of a watch, whose credit bounds its letters. */
typedef struct {
    cake_watch_t *watch;
    letter_t *last; /* is sent when there is no memory for a change; then NULL, and nothing follows */
} feed_t;

enum { SHARD_EVENT_KINDS = 16 };

void on_change(void *feed, const cake_change_t *change);
/* Works like on_change. The number of the letter is the shard times SHARD_EVENT_KINDS, plus the kind of the event. */
void on_shard_event(void *feed, const cake_shard_event_t *event);
/* Posts a letter whose kind is `kind`, whose number is the node ID and whose value is a copy of the member. */
void on_member(void *feed, cake_membership_kind_t kind, const cake_member_t *member);

/* The argument of scans. They end with 1 once it has max_bytes. */
typedef struct {
    letter_t *newest;
    size_t bytes, max_bytes;
} page_t;

int on_row(void *page, const cake_doc_t *doc);
int on_scored(void *page, const cake_scored_t *scored);
int on_name(void *page, const char *name);
void page_clear(page_t *page);

int redis_address(gate_t *gate, cake_redis_t *redis, char out[256]);
int node_address(gate_t *gate, cake_node_t *node, char *out, size_t size);
