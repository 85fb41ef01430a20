#include "resp/modes/consistent/routing/stops.h"

#include <ctype.h>

#include "resp/scripts/script.h"
#include "store/frontend.h"

_Static_assert(CAKE__STOP_NAME_BYTES >= CAKE__SHA_TEXT, "a name holds the digest of a script");

/* The name becomes the label of a metric, and a transaction may name a function that does not exist. */
static void copy_name(cake_slice_t text, char name[CAKE__STOP_NAME_BYTES])
{
    const size_t len = (size_t)cake__min_u64(text.len, CAKE__STOP_NAME_BYTES - 1);
    for (size_t i = 0; i < len; i++) {
        const uint8_t byte = ((const uint8_t *)text.data)[i];
        name[i] = (char)(byte < 0x80 && isalnum(byte) ? byte : '_');
    }
    name[len] = '\0';
}

/* A transaction has the name of its first script. */
void cake__stops_name(cake__routing_t *route)
{
    char *name = route->hosting.exclusivity.name;
    const cake__command_t *command;
    copy_name(cake__slice_str("exec"), name);
    for (size_t at = 0; cake__route_read(route, &at, &command);) {
        if (command != NULL && cake__runs_scripts(command) && command->subcommands == NULL) {
            if (strcmp(command->name, "eval") == 0 || strcmp(command->name, "eval_ro") == 0)
                cake__script_digest(route->request.argv[1], name);
            else if (route->request.argv[1].len > 0)
                copy_name(route->request.argv[1], name);
            return;
        }
        if (command != NULL && route->item.type == CAKE__ITEM_COMMANDS)
            copy_name(cake__slice_str(command->name), name);
    }
}

/* A new name replaces the entry whose latest run is the oldest. */
void cake__stops_note(const cake__routing_t *route, uint64_t duration_ns)
{
    const char *name = route->hosting.exclusivity.name;
    cake__stop_t *stops = route->consistent->sharding.stops, *stop = stops;
    for (size_t i = 1; i < CAKE__STOPS && strcmp(stop->name, name) != 0; i++) {
        if (stops[i].latest_ns < stop->latest_ns || strcmp(stops[i].name, name) == 0)
            stop = &stops[i];
    }
    if (strcmp(stop->name, name) != 0) {
        *stop = (cake__stop_t){0};
        memcpy(stop->name, name, sizeof stop->name);
    }
    stop->runs++;
    stop->duration_ns += duration_ns;
    stop->latest_ns = cake__now_ns(route->consistent->store->env);
}
