/* services.c is the service of the workload in services.h. */
#include "sim/workloads/services.h"

#include "store/services/services.h"

#define PAGE_KEYS 5u

const cake_sim_workload_t *cake_sim_services_workload(void)
{
    static const char name[] = "services"; /* Unlike a literal, the array has an address of its own. */
    static const cake_sim_workload_t workload = {.size = sizeof workload, .name = name};
    return &workload;
}

void cake__services_plan(cake__trial_t *trial)
{
    static const double rates[] = {0, 0, 0.002, 0.02};
    struct cake__trial_services *all = trial->services = cake__sim_alloc(sizeof *all);
    all->hot_space = trial->shards->space_count - 1;
    all->plain_space = trial->shards->space_count;
    all->threads = 1 + cake__services_below(trial, 2);
    all->has_keys = cake__services_below(trial, 4) != 0;
    all->has_drops = cake__services_below(trial, 3) == 0;
    all->write_ms = 100u << cake__services_below(trial, 4);
    all->call_ms = 100u << cake__services_below(trial, 3);
    cake__list_init(&all->calls);
    cake__list_init(&all->writes);
    all->slow_rate = 10 * rates[cake__services_below(trial, CAKE_COUNT_OF(rates))];
    if (trial->options.faults == 0)
        return;
    all->failure_rate = rates[cake__services_below(trial, CAKE_COUNT_OF(rates))];
    all->hang_rate = rates[cake__services_below(trial, CAKE_COUNT_OF(rates))] / 4;
    all->lacking_share = cake__services_below(trial, 4) == 0 ? 30 : 0;
    all->loss_share = cake__services_below(trial, 3) * 20;
}

/* ---- Lists of keys ----------------------------------------------------------------------------------------------- */

static cake_slice_t key_at(const cake__key_list_t *list, size_t position)
{
    return cake__slice(list->keys[position].bytes, list->keys[position].len);
}

/* Returns the position of the first key that is not less than this one. */
static size_t find_key(const cake__key_list_t *list, cake_slice_t key)
{
    size_t position = 0;
    while (position < list->count && cake__slice_compare(key_at(list, position), key) < 0)
        position++;
    return position;
}

static cake__listed_key_t *insert_key(cake__key_list_t *list, size_t position)
{
    list->keys = cake__grow(&cake__libc_alloc, list->keys, list->count, &list->capacity, sizeof *list->keys);
    CAKE_ASSERT(list->keys != NULL);
    memmove(list->keys + position + 1, list->keys + position, (list->count++ - position) * sizeof *list->keys);
    return &list->keys[position];
}

static void set_position(cake__key_list_t *list, cake_slice_t position)
{
    list->position.alloc = &cake__libc_alloc;
    cake__buf_clear(&list->position);
    cake__put_bytes(&list->position, position.data, position.len);
}

static void copy_list(cake__key_list_t *to, const cake__key_list_t *from)
{
    to->count = 0;
    for (size_t i = 0; i < from->count; i++)
        *insert_key(to, i) = from->keys[i];
    set_position(to, cake__buf_slice(&from->position));
}

static void erase_listing(cake__listing_t *listing)
{
    copy_list(&listing->latest, &(cake__key_list_t){0});
    copy_list(&listing->synced, &(cake__key_list_t){0});
    listing->exists = false;
}

/* ---- The callbacks ----------------------------------------------------------------------------------------------- */

static void wake(void *arg)
{
    cake__listing_t *listing = arg;
    cake_env_t *env = cake__host_env(listing->served->node->host);
    if (listing->sleeper != NULL)
        env->ops->gate_open(env, listing->sleeper);
    listing->sleeper = NULL;
}

static void sleep_ms(cake__listing_t *listing, uint64_t duration_ms)
{
    cake__world_t *world = listing->served->node->trial->world;
    cake_env_t *env = cake__host_env(listing->served->node->host);
    cake_gate_t gate;
    env->ops->gate_init(env, &gate);
    listing->sleeper = &gate;
    cake__world_at(world, cake__world_now_ns(world) + duration_ms * CAKE_NS_PER_MS, wake, listing);
    env->ops->gate_wait(env, &gate);
    env->ops->gate_destroy(env, &gate);
}

/* Every callback begins here. It may take a long time, and then returns 0 or the error that it must fail with. */
static int enter(cake__listing_t *listing, const char *name, bool must_be_open)
{
    cake__trial_node_t *node = listing->served->node;
    cake__trial_t *trial = node->trial;
    const struct cake__trial_services *all = trial->services;
    if (listing->is_inside || listing->is_open != must_be_open)
        cake__violation(trial, "states", "node %u has called %s on a state that is %s", node->id, name,
                        listing->is_inside ? "in another callback"
                        : must_be_open     ? "closed"
                                           : "open");
    if (!trial->is_chaotic && !all->is_calm)
        return 0;
    listing->is_inside = true;
    if (trial->is_chaotic && cake__chance(trial, CAKE__TRIAL_DRAW_WORKLOAD, all->hang_rate))
        sleep_ms(listing, CAKE__SERVICE_STUCK_MS + cake__services_below(trial, 5000));
    else if (cake__chance(trial, CAKE__TRIAL_DRAW_WORKLOAD, all->slow_rate))
        sleep_ms(listing, 1 + cake__services_below(trial, 100));
    listing->is_inside = false;
    if (!trial->is_chaotic || !cake__chance(trial, CAKE__TRIAL_DRAW_WORKLOAD, all->failure_rate))
        return 0;
    cake__note_of(node, CAKE__MARK_EVENT, "the callback %s fails", name);
    return cake__services_below(trial, 4) == 0 ? CAKE_ECORRUPT : CAKE_EIO;
}

static int open_listing(void *arg, uint32_t shard, void **state, cake_shard_output_t *out)
{
    CAKE_ASSERT(shard < CAKE__SPACE_SHARDS_MAX);
    cake__listing_t *listing = *state = &((cake__served_t *)arg)->shards[shard];
    const int err = enter(listing, "open", false);
    if (err != 0)
        return err;
    listing->exists = listing->is_open = true;
    (void)cake_shard_write(out, listing->latest.position.data, listing->latest.position.len);
    return 0;
}

static int apply_changes(void *state, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                         cake_shard_output_t *out)
{
    cake__listing_t *listing = state;
    cake__key_list_t *list = &listing->latest;
    const int err = enter(listing, "apply", true);
    if (err != 0)
        return cake_shard_fail(out, err, "the workload has injected this error");
    for (size_t i = 0; i < count; i++) {
        const cake_slice_t key = changes[i]->key;
        const size_t at = find_key(list, key);
        if (at < list->count && cake__slice_equal(key_at(list, at), key))
            memmove(list->keys + at, list->keys + at + 1, (--list->count - at) * sizeof *list->keys);
        if (changes[i]->is_delete)
            continue;
        cake__listed_key_t *listed = insert_key(list, at);
        CAKE_ASSERT(key.len <= sizeof listed->bytes);
        *listed = (cake__listed_key_t){changes[i]->timestamp, (uint8_t)key.len};
        memcpy(listed->bytes, key.data, key.len);
    }
    set_position(list, position);
    if (cake__services_below(listing->served->node->trial, 4) == 0)
        copy_list(&listing->synced, list);
    return 0;
}

static int list_all(void *state, cake_slice_t request, cake_shard_output_t *out)
{
    cake__listing_t *listing = state;
    const int err = enter(listing, "query", true);
    return err != 0 ? err
                    : cake_shard_write(out, listing->latest.keys, listing->latest.count * sizeof(cake__listed_key_t));
}

static int list_keys(void *state, cake_slice_t after, cake_shard_output_t *out)
{
    cake__listing_t *listing = state;
    const cake__key_list_t *list = &listing->latest;
    const int err = enter(listing, "keys", true);
    size_t first = find_key(list, after);
    first += first < list->count && cake__slice_equal(key_at(list, first), after);
    for (size_t i = first; i < list->count && i < first + PAGE_KEYS; i++)
        (void)cake_shard_write(out, list->keys[i].bytes, list->keys[i].len);
    return err;
}

static void close_listing(void *state)
{
    cake__listing_t *listing = state;
    (void)enter(listing, "close", true);
    listing->is_open = false;
}

static int drop_listing(void *arg, uint32_t shard)
{
    cake__served_t *served = arg;
    const int err = shard < CAKE__SPACE_SHARDS_MAX ? enter(&served->shards[shard], "drop", false) : 0;
    if (err == 0 && shard < CAKE__SPACE_SHARDS_MAX)
        erase_listing(&served->shards[shard]);
    return err;
}

/* ---- Processes --------------------------------------------------------------------------------------------------- */

static int add_services(cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    const struct cake__trial_services *all = trial->services;
    cake_shard_service_t service = {sizeof service,          CAKE__SERVICE_NAME,
                                    .version = all->version, .threads = all->threads,
                                    .open = open_listing,    .apply = apply_changes,
                                    .query = list_all,       .keys = all->has_keys ? list_keys : NULL,
                                    .close = close_listing,  .drop = drop_listing};
    int err = 0;
    for (uint32_t space = 0; (err == 0 || err == CAKE_EDUPLICATE) && space <= all->plain_space; space++) {
        service.keyspace = cake__served_keyspace(trial, space);
        service.arg = &node->service_host->spaces[space];
        err = cake_shard_service_add(node->store, &service);
    }
    node->service_host->has_service = err == 0 || err == CAKE_EDUPLICATE;
    return node->service_host->has_service ? 0 : err;
}

#define LISTINGS_FOR_EACH(listing, host)                                                                               \
    for (cake__served_t *served = (host)->spaces; served < (host)->spaces + CAKE__SERVED_MAX; served++)                \
        for (cake__listing_t *listing = served->shards; listing < served->shards + CAKE__SPACE_SHARDS_MAX; listing++)

int cake__services_open(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    struct cake__trial_services *all = trial->services;
    if (all == NULL)
        return 0;
    if (node->service_host == NULL)
        node->service_host = cake__sim_alloc(sizeof *node->service_host);
    const bool loses = trial->is_chaotic && cake__services_below(trial, 100) < all->loss_share;
    node->service_host->has_service = false;
    LISTINGS_FOR_EACH(listing, node->service_host)
    {
        served->node = node;
        listing->served = served;
        if (listing->is_open)
            cake__violation(trial, "states", "node %u has stopped without closing a state", node->id);
        if (loses && cake__services_below(trial, 2) == 0)
            erase_listing(listing);
    }
    all->version += trial->is_chaotic && all->loss_share > 0 && cake__services_below(trial, 8) == 0;
    return trial->is_chaotic && cake__services_below(trial, 100) < all->lacking_share ? 0 : add_services(node);
}

void cake__services_heal(cake__trial_node_t *node)
{
    if (node->service_host == NULL || node->state != CAKE__IS_UP || node->service_host->has_service)
        return;
    node->waiting++;
    (void)add_services(node);
    node->waiting--;
}

/* A crash frees only the heap of the host, but a user's state allocates from the real heap. The store closes its
 * storage backend after its services, so it still exists if the backend is open. */
static void close_states(const cake__trial_node_t *node)
{
    if (node->store == NULL || !node->disk.is_open)
        return;
    CAKE__SERVICES_FOR_EACH(service, node->store)
    {
        for (unsigned i = 0; service->spec.close != NULL && i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
            if (service->states[i] != NULL && service->states[i]->job.has_handle)
                service->spec.close(service->states[i]->handle);
        }
    }
}

void cake__services_crash(cake__trial_node_t *node)
{
    if (node->trial->services == NULL)
        close_states(node);
    if (node->service_host == NULL)
        return;
    LISTINGS_FOR_EACH(listing, node->service_host)
    {
        listing->is_open = listing->is_inside = false;
        listing->sleeper = NULL;
        if (listing->exists && cake__services_below(node->trial, 2) == 0)
            copy_list(&listing->latest, &listing->synced);
    }
}

void cake__services_free_node(cake__trial_node_t *node)
{
    if (node->service_host == NULL)
        return;
    LISTINGS_FOR_EACH(listing, node->service_host)
    {
        cake__free(&cake__libc_alloc, listing->latest.keys);
        cake__free(&cake__libc_alloc, listing->synced.keys);
        cake__buf_free(&listing->latest.position);
        cake__buf_free(&listing->synced.position);
    }
    cake__free(&cake__libc_alloc, node->service_host);
}

void cake__services_free(cake__trial_t *trial)
{
    if (trial->services != NULL)
        cake__service_clients_free(trial);
    cake__free(&cake__libc_alloc, trial->services);
}
