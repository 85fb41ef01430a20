#include "resp/clients/interests.h"

#include "resp/server.h"

static cake_slice_t key_of(const cake__interest_t *interest)
{
    return cake__slice(interest, offsetof(cake__interest_t, of_topic));
}

void cake__interests_init(cake__interests_t *interests, const cake_alloc_t *alloc)
{
    for (size_t kind = 0; kind < CAKE__INTEREST_KINDS; kind++) {
        cake__map_init_unordered(&interests->by_name[kind], alloc);
        cake__list_init(&interests->topics[kind]);
    }
    cake__map_init_unordered(&interests->by_key, alloc);
}

void cake__interests_free(cake__interests_t *interests)
{
    CAKE_ASSERT(interests->by_key.count == 0);
    for (size_t kind = 0; kind < CAKE__INTEREST_KINDS; kind++)
        cake__map_free(&interests->by_name[kind]);
    cake__map_free(&interests->by_key);
}

cake__topic_t *cake__topic_find(const cake__interests_t *interests, cake__interest_kind_t kind, cake_slice_t name)
{
    return interests->counts[kind] == 0 ? NULL : cake__map_get(&interests->by_name[kind], name);
}

cake__interest_t *cake__interest_find(cake__resp_client_t *client, cake__interest_kind_t kind, cake_slice_t name,
                                      unsigned db)
{
    const cake__interests_t *interests = &client->server->interests;
    cake__interest_t wanted;
    memset(&wanted, 0, sizeof wanted);
    wanted.client = client;
    wanted.topic = cake__topic_find(interests, kind, name);
    wanted.db = db;
    return wanted.topic == NULL ? NULL : cake__map_get(&interests->by_key, key_of(&wanted));
}

static cake__topic_t *make_topic(cake__resp_server_t *server, cake__interest_kind_t kind, cake_slice_t name)
{
    cake__topic_t *topic = cake__malloc(server->alloc, sizeof *topic + name.len);
    if (topic == NULL)
        return NULL;
    *topic = (cake__topic_t){.kind = kind, .name = cake__slice(topic + 1, name.len)};
    if (name.len > 0)
        memcpy(topic + 1, name.data, name.len);
    if (cake__map_put(&server->interests.by_name[kind], topic->name, topic) != 0) {
        cake__free(server->alloc, topic);
        return NULL;
    }
    cake__list_init(&topic->link);
    cake__list_init(&topic->interests);
    cake__list_push_back(&server->interests.topics[kind], &topic->link);
    return topic;
}

static void free_if_unused(cake__resp_server_t *server, cake__topic_t *topic)
{
    if (topic->count > 0)
        return;
    (void)cake__map_remove(&server->interests.by_name[topic->kind], topic->name);
    cake__list_remove(&topic->link);
    cake__free(server->alloc, topic);
}

cake__interest_t *cake__interest_add(cake__resp_client_t *client, cake__interest_kind_t kind, cake_slice_t name,
                                     unsigned db)
{
    cake__resp_server_t *server = client->server;
    cake__interest_t *interest = cake__interest_find(client, kind, name, db);
    if (interest != NULL || (kind != CAKE__CACHED && client->interests.counts[kind] >= CAKE__INTERESTS_MAX))
        return interest;
    cake__topic_t *topic = cake__topic_find(&server->interests, kind, name);
    if (topic == NULL && (topic = make_topic(server, kind, name)) == NULL)
        return NULL;
    interest = cake__calloc(server->alloc, 1, sizeof *interest);
    if (interest != NULL) {
        interest->client = client;
        interest->topic = topic;
        interest->db = db;
    }
    if (interest == NULL || cake__map_put(&server->interests.by_key, key_of(interest), interest) != 0) {
        cake__free(server->alloc, interest);
        free_if_unused(server, topic);
        return NULL;
    }
    cake__list_init(&interest->of_topic);
    cake__list_init(&interest->of_client);
    cake__list_push_back(&topic->interests, &interest->of_topic);
    cake__list_push_back(&client->interests.lists[kind], &interest->of_client);
    topic->count++;
    client->interests.counts[kind]++;
    server->interests.counts[kind]++;
    cake__subscriptions_report(server, topic);
    return interest;
}

void cake__interest_end(cake__interest_t *interest)
{
    cake__resp_server_t *server = interest->client->server;
    cake__topic_t *topic = interest->topic;
    (void)cake__map_remove(&server->interests.by_key, key_of(interest));
    cake__list_remove(&interest->of_topic);
    cake__list_remove(&interest->of_client);
    topic->count--;
    interest->client->interests.counts[topic->kind]--;
    server->interests.counts[topic->kind]--;
    cake__free(server->alloc, interest);
    cake__subscriptions_report(server, topic);
    free_if_unused(server, topic);
}

void cake__interests_end(cake__resp_client_t *client, cake__interest_kind_t kind)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &client->interests.lists[kind])
    cake__interest_end(cake__interest_of_client(link));
}
