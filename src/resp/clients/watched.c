#include "resp/clients/watched.h"

#include "resp/server.h"

static uint64_t hash_of(unsigned db, cake_slice_t key)
{
    return (cake__hash_bytes(key.data, key.len) ^ cake__mix64(db + 1)) | 1;
}

int cake__watch_key(cake__resp_call_t *call, cake_slice_t key)
{
    cake__resp_client_t *client = call->client;
    cake__watched_t *watched = &client->server->watched;
    cake__watched_key_t *watch = cake__malloc(call->plan->alloc, sizeof *watch + key.len);
    if (watch == NULL)
        return CAKE_ENOMEM;
    uint64_t hash = hash_of(client->db, key);
    *watch = (cake__watched_key_t){.next_of_key = cake__map_get_u64(&watched->by_key, hash),
                                   .next_of_client = client->watched,
                                   .client = client,
                                   .hash = hash,
                                   .db = client->db,
                                   .was_there = cake__key_kind(call->plan, key) != CAKE__KEY_NONE,
                                   .key = cake__slice(watch + 1, key.len)};
    memcpy(watch + 1, key.data, key.len);
    if (cake__map_put_u64(&watched->by_key, hash, watch) != 0) {
        cake__free(call->plan->alloc, watch);
        return CAKE_ENOMEM;
    }
    client->watched = watch;
    return 0;
}

static void take_out(cake__watched_t *watched, const cake__watched_key_t *watch)
{
    cake__watched_key_t *first = cake__map_get_u64(&watched->by_key, watch->hash);
    if (first == watch && watch->next_of_key == NULL) {
        (void)cake__map_remove_u64(&watched->by_key, watch->hash);
    } else if (first == watch) {
        (void)cake__map_put_u64(&watched->by_key, watch->hash, watch->next_of_key); /* replacing never fails */
    } else {
        while (first->next_of_key != watch)
            first = first->next_of_key;
        first->next_of_key = watch->next_of_key;
    }
}

void cake__unwatch(cake__resp_client_t *client)
{
    cake__watched_key_t *watch;
    while ((watch = client->watched) != NULL) {
        client->watched = watch->next_of_client;
        take_out(&client->server->watched, watch);
        cake__free(client->server->alloc, watch);
    }
    client->has_changed = false;
}

bool cake__watch_has_changed(cake__resp_call_t *call)
{
    cake__resp_client_t *client = call->client;
    bool has_changed = client->has_changed;
    for (const cake__watched_key_t *watch = client->watched; watch != NULL && !has_changed;
         watch = watch->next_of_client)
        has_changed =
            watch->db == client->db && watch->was_there && cake__key_kind(call->plan, watch->key) == CAKE__KEY_NONE;
    return has_changed;
}

static void touch(cake__watched_t *watched, uint64_t hash)
{
    for (cake__watched_key_t *watch = cake__map_get_u64(&watched->by_key, hash); watch != NULL;
         watch = watch->next_of_key)
        watch->client->has_changed = true;
}

void cake__watch_touch(cake__watched_t *watched, unsigned db, cake_slice_t record, bool is_reading)
{
    cake__owner_t owner;
    if ((!is_reading && watched->by_key.count == 0) || !cake__owner_of(record, &owner))
        return;
    if (is_reading)
        cake__put_u64(&watched->late, hash_of(db, owner.key));
    else
        touch(watched, hash_of(db, owner.key));
}

void cake__watch_touch_late(cake__watched_t *watched)
{
    for (size_t at = 0; at + sizeof(uint64_t) <= watched->late.len; at += sizeof(uint64_t))
        touch(watched, cake__load_le(watched->late.data + at, sizeof(uint64_t)));
    cake__buf_clear(&watched->late);
}

void cake__watch_touch_all(cake__watched_t *watched, unsigned db)
{
    cake__watched_key_t *watch;
    for (size_t cursor = 0; (watch = cake__map_next(&watched->by_key, &cursor)) != NULL;) {
        for (; watch != NULL; watch = watch->next_of_key)
            watch->client->has_changed |= watch->db == db && watch->was_there;
    }
}
