/* dialog.h: the leader's side of an exclusive run (formats/dialog.h).
 *
 * The item of such a run occupies a worker, so the shard runs nothing else, and its changes stay provisional. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_DIALOG_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_DIALOG_H

#include "resp/modes/consistent/formats/dialog.h"

struct cake__runner;

typedef struct cake__dialog {
    uint64_t sequence; /* The current unit has made this many RPCs. */
    cake__buf_t answer;
    cake__piece_kind_t answer_kind;
} cake__dialog_t;

/* Both functions wait for the answer of the client's node. If the node has given up the run, they refuse the item. */

/* Begins the dialog of the current unit. */
void cake__dialog_open(struct cake__runner *runner);
/* Returns false after a refusal. */
bool cake__dialog_send(struct cake__runner *runner, cake__piece_kind_t kind, cake_slice_t message);

#endif
