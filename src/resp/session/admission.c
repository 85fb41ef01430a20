/* admission.c checks whether a session may run a command. */
#include "resp/session/rights.h"
#include "resp/session/tracking.h"

bool cake__command_may_run(cake__resp_call_t *call, unsigned db)
{
    cake__session_t *session = cake__session_of(call);
    const cake__command_t *command = call->command;
    if (!cake__arity_fits(command, call->argc)) {
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%s' command", command->name);
        return false;
    }
    const cake__resp_db_t *target = &session->context->dbs[db];
    call->db = target->capabilities;
    if (call->argc - 1 > CAKE__ARGUMENTS_MAX && !call->db.has_dataset) {
        cake__reply_error(&call->reply, "ERR too many arguments for '%s' command: the limit is %u", command->name,
                          CAKE__ARGUMENTS_MAX);
        return false;
    }
    if (!cake__has_all_rights(session) && !cake__has_rights(call, db))
        return false;
    if (session->protocol < 3 && cake__subscriptions(session) > 0 && !cake__has_flag(call, CMD_ALLOW_SUBSCRIBED) &&
        session->gaps.len == 0) {
        cake__reply_error(&call->reply,
                          "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are "
                          "allowed in this context",
                          command->name);
        return false;
    }
    return target->mode->admit(call, target) &&
           (target->prefix_mode == NULL || target->prefix_mode->admit(call, target)) &&
           (!cake__has_flag(call, CMD_ATOMIC) || cake__require_atomic(call));
}

unsigned cake__db_of(const cake__command_t *command, unsigned selected)
{
    return command->role == ROLE_FUNCTION ? CAKE__FUNCTIONS_DB : selected;
}

bool cake__command_check(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    session->access.is_probing = true;
    const bool may_run = cake__command_may_run(call, session->state.db);
    session->access.is_probing = false;
    return may_run;
}

/* A transaction on a register may use no other key, and other transactions may use no register. */
static bool fits_transaction(cake__resp_call_t *call)
{
    const cake__copy_t *copy = call->txn->copy;
    bool fits = cake__is_on_register(call) ? copy != NULL && cake__slice_equal(copy->key, cake__first_key(call))
                                           : copy == NULL || !cake__needs_data(call->command);
    return fits || cake__reject(call, "CROSSSLOT " CAKE__ONE_KEY
                                      ": a script must pass its strong key as KEYS[1] and use no other key");
}

bool cake__command_admit(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    call->caller->subcommand = NULL;
    if (!cake__command_may_run(call, session->state.db) || !fits_transaction(call))
        return false;
    const cake__mode_t *mode = cake__selected_db(session)->mode;
    if (mode->admit_nested != NULL && !mode->admit_nested(call))
        return false;
    cake__track(call);
    cake__monitor(call);

    session->has_run_write |= cake__has_flag(call, CMD_WRITE);
    cake__stat_add(&cake__command_slot_find(&session->context->runtime.table, call->argv[0])->calls, 1);
    return true;
}

void cake__command_record(const cake__resp_call_t *call, bool is_rejected, size_t reply_start)
{
    const cake__mode_t *mode = cake__selected_db(cake__session_of(call))->mode;
    if (mode->record_nested != NULL)
        mode->record_nested(call, is_rejected, reply_start);
}
