/* host.h: running a unit whose keys are on several shards (formats/transcript.h).
 *
 *   host.c     the calls of a run, and its outcome      remote_calls.c   the owner's side of the calls
 *   copies.c   the copies of the current command        steps.c          commands that are divided by their keys
 *
 * The commands and scripts run unchanged. A command whose keys are in one bucket of another shard becomes a call. DEL,
 * LMOVE and a few others become *steps*, which are commands on one key each. Any other command gets a *copy* of each
 * foreign key, which lives in the host's dataset while that command runs. The effects on a copy become a call too.
 *
 * A run *matches* as long as it makes the calls of its transcript, and it then has their true results. After the first
 * difference, the run has *diverged*, and is certain to be rolled back. It continues for a while with guessed results,
 * only to discover further calls. The number of rounds thus follows the depth of the dependencies between the calls,
 * and not their number.
 *
 * Guessed results may be wrong, and probed results may belong to different moments. A run on such results is therefore
 * confined to a *sandbox* of little time and work, and its failure is never final. Only locks grant the full limits.
 *
 * In an exclusive run (dialog.h), the host waits for the true result of each call. If such a run has a budget of time,
 * it diverges once that budget is spent, and ends with a report like any other run. */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_HOST_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_HOST_H

#include "base/map.h"
#include "resp/commands/call.h"
#include "resp/modes/consistent/formats/transcript.h"
#include "types/engine/direct.h"

#define CAKE__HOST_HABITS   64u
#define CAKE__WATCH_UNKNOWN 2u /* The call of a watch has this result instead of 0 or 1 if the owner does not know. */

struct cake__runner;

typedef struct cake__host_run {
    bool is_active;           /* The current unit may make calls. */
    cake_slice_t transcript;  /* These bytes lie in the envelope. */
    cake__reader_t unmatched; /* The run has yet to make these calls of the transcript. */
    cake__host_report_t report;
    cake__buf_t call;  /* The next call is built here. */
    cake__buf_t calls; /* The run has made these calls. */
    size_t call_count;

    size_t diverged_count;                /* The run has diverged with this many calls, unless the number is 0. */
    uint64_t cutoff_ns;                   /* The sandbox ends the run at this time, unless the time is 0. */
    bool has_guessed;                     /* Since it diverged, the run has made a call that has a reply. */
    bool is_guessing;                     /* The current command only produces a guess, so it may use any key. */
    bool is_killed;                       /* A client has killed the script. */
    struct cake__prediction *predictions; /* The results of the transcript are the best guesses. */
    cake__map_t predictions_by_call;

    /* A *habit* is the hash of a script and of a command, such as EXISTS, whose latest true reply to it has been 1. */
    uint64_t habits[CAKE__HOST_HABITS];
    cake_slice_t script; /* The current script has this text, hash or name, unless the data is NULL. */
    uint64_t script_id;  /* The ID is 0 until a habit needs it. */
    bool script_has_guessed;
    bool script_has_written;

    cake_slice_t script_key;          /* The current script declares this key first, unless the data is NULL. */
    const cake__resp_call_t *command; /* This command is running, unless the pointer is NULL. */
    bool has_local_use;               /* That command has used a key of the host. */
    cake_slice_t only_overwritten;    /* That command needs no old value of this key. */
    bool overwrites_all;
    const cake_slice_t *filter; /* This key is the smallest filter of that command's excerpts, once it is known. */
    uint64_t filter_size;
    bool has_copies;
    cake__list_t copies;
    cake__map_t copies_by_key;
    size_t effects_at; /* The effects on the copies start at this offset or later. */
    bool had_ranges;   /* This value of direct.has_ranges returns after the command. */
    bool had_copies;   /* The unit has had copies, so its effects include foreign keys. */
} cake__host_run_t;

/* Returns whether a call on this key may carry the effect. */
static inline bool cake__fits_call(const cake__effect_t *effect, unsigned db, cake_slice_t key)
{
    return effect->type <= CAKE__EFFECT_REMOVE && effect->db == db && cake__slice_equal(effect->key, key);
}

/* host.c */
cake__host_run_t *cake__host_of(struct cake__runner *runner);
void cake__host_init(cake__host_run_t *host, const cake_alloc_t *alloc);
void cake__host_free(cake__host_run_t *host);
void cake__host_begin_unit(struct cake__runner *runner);
/* Prepares a command, and substitutes a call for it if possible. */
void cake__host_admit(struct cake__runner *runner, cake__resp_call_t *call, bool is_in_script);
/* Does the same for a command on a whole sharded database. Returns whether the run has the results of the others. */
bool cake__host_admit_database(struct cake__runner *runner, cake__resp_call_t *call);
/* Returns whether a watched key of another shard has changed. */
cake__change_verdict_t cake__host_check_watch(struct cake__runner *runner, const cake__key_read_t *watch);
/* Makes the call that is in host->call. The result is valid until the next call, and its data is NULL if the host
 * cannot even guess it. */
cake_slice_t cake__host_call(struct cake__runner *runner);
/* Runs a command on the owner of its only key, which may be the host. Returns false if the reply is invented. */
bool cake__host_run_step(cake__resp_call_t *step);
/* Returns whether another shard owns this key of the current database. */
bool cake__host_is_foreign(const struct cake__runner *runner, cake_slice_t key);
/* Implements call_owner of cake__guard_t. */
cake_slice_t cake__host_call_owner(cake__txn_t *txn, cake_slice_t key, const cake_slice_t *argv, size_t argc,
                                   unsigned protocol);
/* Refuses the envelope with a report, unless the unit may commit or has failed for a reason of its own. */
void cake__host_end_unit(struct cake__runner *runner);

/* steps.c. Substitutes the steps for a command with a foreign key, if that command has steps. */
void cake__steps_admit(cake__resp_call_t *call);

/* copies.c */
/* Gives the current command a copy of a foreign key in the current database. Returns false if the unit has failed. */
bool cake__copies_provide(struct cake__runner *runner, cake_slice_t key);
/* Implements is_copy of cake__guard_t. */
bool cake__copies_contain(const cake__direct_t *direct, unsigned db, cake_slice_t key);
/* Turns the changes of the copies into calls, and removes the copies. */
void cake__copies_end_command(struct cake__runner *runner);
/* Makes the current unit consist of its effects on the host's own keys. */
void cake__copies_drop_effects(struct cake__runner *runner);

/* remote_calls.c. Runs the body of a CAKE__ITEM_CALLS within the current unit, and writes the reply. */
void cake__remote_calls_run(struct cake__runner *runner, cake_slice_t calls);

#endif
