#include "resp/clients/strong.h"

#include "resp/clients/rights.h"
#include "resp/clients/tracking.h"
#include "storage/storage.h"

int cake__strong_init(cake__strong_t *strong, const cake_redis_options_t *options)
{
    bool is_wanted = options->strong_prefix_count > 0;
    for (size_t i = 0; i < options->db_count; i++)
        is_wanted |= options->dbs[i].is_strong;
    if (is_wanted && options->registers == NULL)
        return CAKE_EINVAL;
    strong->registers = is_wanted ? options->registers : NULL;
    for (size_t i = 0; i < options->strong_prefix_count; i++) {
        const char *prefix = options->strong_prefixes == NULL ? NULL : options->strong_prefixes[i];
        if (prefix == NULL || *prefix == '\0' || strlen(prefix) > CAKE_REGISTER_NAME_MAX)
            return CAKE_EINVAL;
        cake__put_string(&strong->prefixes, cake__slice_str(prefix));
    }
    return strong->prefixes.err;
}

static bool is_strong(const cake__resp_db_t *db, cake_slice_t key)
{
    const cake__buf_t *all = &db->server->strong.prefixes;
    for (cake__reader_t left = cake__reader(all->data, all->len); cake__reader_left(&left) > 0;)
        if (cake__slice_has_prefix(key, cake__get_string(&left, CAKE_REGISTER_NAME_MAX)))
            return true;
    return db->is_strong;
}

cake_slice_t cake__first_key(const cake__resp_call_t *call)
{
    return call->argv[cake__next_key(call, 0)];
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

bool cake__strong_route(cake__resp_call_t *call, unsigned number)
{
    const cake__resp_db_t *db = &cake__client_of(call)->server->dbs[number];
    bool has_strong_key = false, is_one = true;
    if (cake__client_of(call)->server->strong.registers == NULL || !cake__needs_data(call->command))
        return true;
    if (!cake__has_keys(call->command))
        return !db->is_strong || cake__has_flag(call, CMD_INDIRECT) || refuse_kind(call);
    for (size_t at = 0; (at = cake__next_key(call, at)) != 0;) {
        has_strong_key |= is_strong(db, call->argv[at]);
        is_one &= cake__slice_equal(call->argv[at], cake__first_key(call));
    }
    if (!has_strong_key)
        return true;
    call->db = CAKE__REGISTER_CAPABILITIES;
    if (!cake__has_flag(call, CMD_STRONG))
        return refuse_kind(call);
    if (!is_one)
        return cake__reject(call, "CROSSSLOT " CAKE__ONE_KEY ": send one command per key");
    if (cake__will_cache(cake__client_of(call)) && cake__only_reads(call->command))
        return cake__reject(call,
                            "ERR CLIENT TRACKING cannot report changes to strong keys: read them with tracking off");
    return check_key(call, db, cake__first_key(call));
}

bool cake__strong_admits(cake__resp_call_t *call)
{
    const cake__copy_t *copy = call->txn->copy;
    bool fits = cake__is_on_register(call) ? copy != NULL && cake__slice_equal(copy->key, cake__first_key(call))
                                           : copy == NULL || !cake__needs_data(call->command);
    return fits || cake__reject(call, "CROSSSLOT " CAKE__ONE_KEY
                                      ": a script must pass its strong key as KEYS[1] and use no other key");
}
