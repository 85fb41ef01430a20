/* operations.h connects cluster operations, health reports and backups to Python. cffi reads this file too, so it has
 * no directives. */

/* An operation posts letters with its progress, and then one letter with its result. Python owns this struct, and keeps
 * it until that last letter has arrived or the node has stopped. */
typedef struct {
    bool is_canceled; /* This member is atomic. */
    letter_t *last;
    /* These two members are valid once the last letter has arrived. */
    cake_cluster_outcome_t outcome;
    size_t line_count; /* The outcome has this many lines, whose letters may have been dropped. */
} operation_job_t;

/* A letter with one of these values in err has a progress message, or a line of the outcome, as its note. */
enum { OPERATION_PROGRESS = 1, OPERATION_LINE };

/* Starts an operation. After an error, no letter follows. */
int operation_start(gate_t *gate, cake_node_t *node, cake_cluster_operation_t *operation, operation_job_t *job,
                    mailbox_t *mailbox, uint64_t route);

/* Sets the member is_canceled of an operation or a backup, from any thread. */
void cancellation_request(bool *is_canceled);

/* This struct is the argument of the callbacks of a cake_instance_job_t. */
typedef struct {
    bool is_canceled; /* This member is atomic. */
    gate_t *gate;     /* The job is also canceled when this gate of a node shuts. It may be NULL. */
    void *handle;     /* This is the handle of the Python object. */
} backup_job_t;

bool is_backup_canceled(void *job);

/* The strings and the node IDs of the finding are in the same allocation as this struct. */
typedef struct finding_copy {
    struct finding_copy *older;
    cake_finding_t finding;
} finding_copy_t;

/* on_finding collects copies of findings in this struct. */
typedef struct {
    finding_copy_t *newest;
    bool lacks_memory;
} finding_list_t;

void on_finding(const cake_finding_t *finding, void *list);
void finding_list_clear(finding_list_t *list);
