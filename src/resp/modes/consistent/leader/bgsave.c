/* bgsave.c runs BGSAVE, which stores a request for a snapshot in the dataset (saving.h). */
#include "resp/modes/consistent/leader/runner.h"

static void store_request(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    uint8_t value[8];
    if (!runner->is_durable) {
        cake__reply_error(&call->reply, "ERR the leader keeps its data only in memory, so it cannot save a snapshot; "
                                        "use datacake export to copy the data");
        return;
    }
    runner->status.snapshot_request = runner->number + 1;
    cake__store_le(value, runner->status.snapshot_request, sizeof value);
    cake__raw_put(call->txn, cake__slice_str(CAKE__SNAPSHOT_RECORD), cake__slice(value, sizeof value));
    cake__reply_status(&call->reply,
                       runner->session.state.is_in_multi ? "Background saving scheduled" : "Background saving started");
}

void cake__run_bgsave(cake__resp_call_t *call)
{
    if (call->argc > 2 || (call->argc == 2 && !cake__arg_is(call->argv[1], "schedule")))
        cake__syntax_error(call);
    else if (call->db.has_dataset)
        store_request(call);
    else
        cake__reply_error(&call->reply, "ERR only consistent databases have snapshots, and the selected database has "
                                        "another mode; use datacake backup to copy its data");
}
