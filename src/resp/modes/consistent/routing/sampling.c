#include "resp/modes/consistent/routing/sampling.h"

#include "resp/modes/consistent/formats/request.h"
#include "resp/modes/consistent/routing/pipeline.h"

/* A large unit must not delay the event loop, so its footprint covers only its beginning. */
#define READ_COMMANDS  64u
#define READ_ARGUMENTS 512u
#define READ_KEY_BYTES (16u << 10)

static void add_key(cake__footprint_t *footprint, cake_slice_t key)
{
    if (key.len <= READ_KEY_BYTES)
        cake__footprint_add(footprint, cake__bucket_of(key));
    else
        footprint->is_partial = true;
}

/* The footprint ends at a SELECT, because the later keys belong to another database. */
static void add_commands(cake__routing_t *route, cake_slice_t body, uint64_t count, cake__footprint_t *footprint)
{
    static const cake__resp_limits_t limits = {READ_ARGUMENTS, UINT32_MAX, UINT32_MAX, false};
    cake__resp_request_t *request = &route->request;
    for (size_t i = 0, at = 0, used = 0; i < count && at < body.len && !footprint->is_partial; i++, at += used) {
        const cake_slice_t rest = cake__slice((const uint8_t *)body.data + at, body.len - at);
        if (i == READ_COMMANDS || cake__resp_read(request, &limits, rest, &used) != 0 || request->argc == 0) {
            cake__resp_free(request);
            footprint->is_partial = true;
            return;
        }
        const cake__command_t *command =
            cake__command_find(&route->consistent->context->runtime.table, request->argv[0]);
        if (command == NULL || !cake__arity_fits(command, request->argc) || command->role == ROLE_SELECT)
            return;
        for (size_t key = 0;
             !footprint->is_partial && (key = cake__command_next_key(command, request->argv, request->argc, key)) != 0;)
            add_key(footprint, request->argv[key]);
    }
}

static void add_request(cake_slice_t body, cake__footprint_t *footprint)
{
    cake__reader_t reader = cake__reader(body.data, body.len);
    cake_consistent_condition_t condition;
    cake_consistent_operation_t operation;
    const uint64_t conditions = cake__get_varint(&reader);
    for (uint64_t i = 0; cake__reader_left(&reader) > 0 && !footprint->is_partial; i++) {
        if (i == READ_COMMANDS)
            footprint->is_partial = true;
        else if (i < conditions && cake__request_read_condition(&reader, &condition))
            add_key(footprint, condition.key);
        else if (i < conditions || !cake__request_read_operation(&reader, &operation))
            return;
        else if (operation.verb != CAKE_CONSISTENT_SCAN)
            add_key(footprint, operation.key);
    }
}

/* Without a pipeline, the route runs only the first command of its item. */
static void sample_unit(cake__routing_t *route, size_t position)
{
    const cake__item_t *item = &route->item;
    const cake__routed_unit_t *unit = route->unit_count > 0 ? &route->units[position] : NULL;
    cake__footprint_t footprint = {.db = item->db};
    if (unit != NULL && unit->slot_count == 1)
        cake__footprint_add(&footprint, unit->first_slot / CAKE__SLOTS_PER_BUCKET);
    else if (unit != NULL)
        add_commands(route, unit->commands, unit->command_count, &footprint);
    else if (item->type == CAKE__ITEM_COMMANDS || item->type == CAKE__ITEM_TRANSACTION)
        add_commands(route, item->body, item->type == CAKE__ITEM_COMMANDS ? 1 : item->count, &footprint);
    else if (item->type == CAKE__ITEM_REQUEST)
        add_request(item->body, &footprint);
    cake__sampler_record(&route->consistent->sharding.sampler, &footprint);
}

void cake__route_sample(cake__routing_t *route)
{
    const size_t count = (size_t)cake__max_u64(route->unit_count, 1);
    for (size_t i = 0; cake__sampler_find(&route->consistent->sharding.sampler, &i, count); i++)
        sample_unit(route, i);
}

void cake__route_sample_buckets(cake__routing_t *route, cake_slice_t buckets)
{
    cake__sampler_t *sampler = &route->consistent->sharding.sampler;
    cake__footprint_t footprint = {.db = route->item.db};
    if (buckets.len == 0 || !cake__sampler_find(sampler, &(size_t){0}, 1))
        return;
    for (cake__reader_t reader = cake__reader(buckets.data, buckets.len); cake__reader_left(&reader) > 1;)
        cake__footprint_add(&footprint, cake__get_u16(&reader) % CAKE__BUCKETS);
    cake__sampler_record(sampler, &footprint);
}
