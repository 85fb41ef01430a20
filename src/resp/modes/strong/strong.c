#include "resp/modes/strong/strong.h"

#include "resp/session/rights.h"
#include "resp/session/tracking.h"
#include "storage/storage.h"
#include "resp/session/multi.h"

#define CAKE__REGISTER_CAPABILITIES ((cake__capabilities_t){.allows_atomic = true, .orders_writes = true})

/* ---- Admission --------------------------------------------------------------------------------------------------- */

bool cake__is_strong_key(const cake__resp_db_t *db, cake_slice_t key)
{
    const cake__buf_t *all = &db->context->strong->prefixes;
    for (cake__reader_t left = cake__reader(all->data, all->len); cake__reader_left(&left) > 0;)
        if (cake__slice_has_prefix(key, cake__get_string(&left, CAKE_REGISTER_NAME_MAX)))
            return true;
    return db->mode == &cake__strong_mode;
}

static bool refuse_kind(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply,
                      "ERR '%s' is not supported on strong keys: they hold only strings, and " CAKE__ONE_KEY
                      ". Use a database in mode data or cache",
                      call->command->name);
    return false;
}

static bool check_key(cake__resp_call_t *call, const cake__resp_db_t *db, cake_slice_t key)
{
    size_t most = CAKE_REGISTER_NAME_MAX - db->keys.name.len;
    if (key.len == 0 || key.len > most)
        cake__reply_error(&call->reply, "ERR a strong key in this database must be 1 to %zu bytes long", most);
    return key.len > 0 && key.len <= most;
}

/* Gives a call on a strong key the capabilities of a register. */
static bool admit(cake__resp_call_t *call, const cake__resp_db_t *db)
{
    bool has_strong_key = false, is_one = true;
    if (!cake__keyspace_admit(call, db))
        return false;
    if (!cake__needs_data(call->command))
        return true;
    if (!cake__has_keys(call->command))
        return db->mode != &cake__strong_mode || cake__has_flag(call, CMD_INDIRECT) || refuse_kind(call);
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        has_strong_key |= cake__is_strong_key(db, call->argv[at]);
        is_one &= cake__slice_equal(call->argv[at], cake__first_key(call));
    }
    if (!has_strong_key)
        return true;
    call->db = CAKE__REGISTER_CAPABILITIES;
    if (!cake__has_flag(call, CMD_STRONG))
        return refuse_kind(call);
    if (!is_one)
        return cake__reject(call, "CROSSSLOT " CAKE__ONE_KEY ": send one command per key");
    if (cake__will_cache(cake__session_of(call)) && cake__only_reads(call->command))
        return cake__reject(call,
                            "ERR CLIENT TRACKING cannot report changes to strong keys: read them with tracking off");
    return check_key(call, db, cake__first_key(call));
}

/* ---- Running ----------------------------------------------------------------------------------------------------- */

static bool claims(const cake__resp_call_t *call)
{
    return cake__is_on_register(call) ||
           (cake__is_exec(call->command) && cake__multi_is_strong(cake__session_of(call)));
}

static bool has_started(const cake__session_t *session)
{
    return session->strong != NULL;
}

/* A script may overtake a write only while it counts as a read. */
static cake__outcome_t schedule(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const bool is_writing_script = cake__runs_scripts(call->command) && cake__register_op_has_change(session);
    if (!session->context->phase.is_writing || (!is_writing_script && session->context->host->may_overtake(call)))
        return CAKE__PROCEED;
    cake__session_defer(session);
    return CAKE__AGAIN;
}

/* The next stage may send a write, so it is left to `run`, where CLIENT PAUSE applies. */
static cake__outcome_t resume(cake__resp_call_t *call)
{
    call->db = CAKE__REGISTER_CAPABILITIES;
    return CAKE__PROCEED;
}

static cake__outcome_t run(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__resp_context_t *context = session->context;
    const bool may_run_here = cake__register_op_needs_script_thread(session)
                                  ? context->host->claim_script_thread(context)
                                  : !context->phase.is_reading;
    if (!may_run_here)
        return CAKE__ELSEWHERE;
    return cake__register_op_run(call) ? CAKE__DONE : CAKE__AGAIN;
}

static void put_keyspace(const cake__resp_db_t *db, cake__buf_t *text)
{
    cake__keyspace_put_summary(db, "strong", text);
}

const cake__mode_t cake__strong_mode = {
    .admit = admit,
    .settings = cake__keyspace_settings,
    .put_memory = cake__keyspace_put_memory,
    .put_keyspace = put_keyspace,
    .claims = claims,
    .has_started = has_started,
    .schedule = schedule,
    .resume = resume,
    .run = run,
    .prepare = cake__strong_keys_prepare,
    .is_in_flight = cake__register_op_is_in_flight,
    .finish = cake__strong_keys_finish,
    .cancel = cake__register_op_cancel,
};

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__strong_init(cake__strong_t *strong, cake__resp_context_t *context)
{
    *strong = (cake__strong_t){context, context->store, context->alloc, .prefixes.alloc = context->alloc};
    context->strong = strong;
}

int cake__strong_read_prefixes(const cake_redis_options_t *options, cake__buf_t *prefixes)
{
    for (size_t i = 0; i < options->strong_prefix_count; i++) {
        const char *prefix = options->strong_prefixes == NULL ? NULL : options->strong_prefixes[i];
        if (options->registers == NULL || prefix == NULL || *prefix == '\0' || strlen(prefix) > CAKE_REGISTER_NAME_MAX)
            return CAKE_EINVAL;
        cake__put_string(prefixes, cake__slice_str(prefix));
    }
    return prefixes->err;
}

void cake__strong_adopt(cake__resp_db_t *db, bool is_strong_db, cake_registers_t *registers)
{
    cake__strong_t *strong = db->context->strong;
    if (!is_strong_db && strong->prefixes.len == 0)
        return;
    *(is_strong_db ? &db->mode : &db->prefix_mode) = &cake__strong_mode;
    strong->registers = registers;
}

void cake__strong_free(cake__strong_t *strong)
{
    cake__buf_free(&strong->prefixes);
}
