#include "resp/session/interests.h"

#include "resp/session/context.h"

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

cake__interest_t *cake__interest_find(cake__session_t *session, cake__interest_kind_t kind, cake_slice_t name,
                                      unsigned db)
{
    const cake__interests_t *interests = &session->context->interests;
    cake__interest_t wanted;
    memset(&wanted, 0, sizeof wanted);
    wanted.session = session;
    wanted.topic = cake__topic_find(interests, kind, name);
    wanted.db = db;
    return wanted.topic == NULL ? NULL : cake__map_get(&interests->by_key, key_of(&wanted));
}

static cake__topic_t *make_topic(cake__resp_context_t *context, cake__interest_kind_t kind, cake_slice_t name)
{
    cake__topic_t *topic = cake__malloc(context->alloc, sizeof *topic + name.len);
    if (topic == NULL)
        return NULL;
    *topic = (cake__topic_t){.kind = kind, .name = cake__slice(topic + 1, name.len)};
    if (name.len > 0)
        memcpy(topic + 1, name.data, name.len);
    if (cake__map_put(&context->interests.by_name[kind], topic->name, topic) != 0) {
        cake__free(context->alloc, topic);
        return NULL;
    }
    cake__list_init(&topic->link);
    cake__list_init(&topic->interests);
    cake__list_push_back(&context->interests.topics[kind], &topic->link);
    return topic;
}

static void free_if_unused(cake__resp_context_t *context, cake__topic_t *topic)
{
    if (topic->count > 0)
        return;
    (void)cake__map_remove(&context->interests.by_name[topic->kind], topic->name);
    cake__list_remove(&topic->link);
    cake__free(context->alloc, topic);
}

cake__interest_t *cake__interest_add(cake__session_t *session, cake__interest_kind_t kind, cake_slice_t name,
                                     unsigned db)
{
    cake__resp_context_t *context = session->context;
    cake__interest_t *interest = cake__interest_find(session, kind, name, db);
    if (interest != NULL || (kind != CAKE__CACHED && session->interests.counts[kind] >= CAKE__INTERESTS_MAX))
        return interest;
    cake__topic_t *topic = cake__topic_find(&context->interests, kind, name);
    if (topic == NULL && (topic = make_topic(context, kind, name)) == NULL)
        return NULL;
    interest = cake__calloc(context->alloc, 1, sizeof *interest);
    if (interest != NULL) {
        interest->session = session;
        interest->topic = topic;
        interest->db = db;
    }
    if (interest == NULL || cake__map_put(&context->interests.by_key, key_of(interest), interest) != 0) {
        cake__free(context->alloc, interest);
        free_if_unused(context, topic);
        return NULL;
    }
    cake__list_init(&interest->of_topic);
    cake__list_init(&interest->of_session);
    cake__list_push_back(&topic->interests, &interest->of_topic);
    cake__list_push_back(&session->interests.lists[kind], &interest->of_session);
    topic->count++;
    session->interests.counts[kind]++;
    context->interests.counts[kind]++;
    if (topic->kind <= CAKE__SHARD)
        context->host->on_subscription(context, topic);
    return interest;
}

void cake__interest_end(cake__interest_t *interest)
{
    cake__resp_context_t *context = interest->session->context;
    cake__topic_t *topic = interest->topic;
    (void)cake__map_remove(&context->interests.by_key, key_of(interest));
    cake__list_remove(&interest->of_topic);
    cake__list_remove(&interest->of_session);
    topic->count--;
    interest->session->interests.counts[topic->kind]--;
    context->interests.counts[topic->kind]--;
    cake__free(context->alloc, interest);
    if (topic->kind <= CAKE__SHARD)
        context->host->on_subscription(context, topic);
    free_if_unused(context, topic);
}

void cake__interests_end(cake__session_t *session, cake__interest_kind_t kind)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &session->interests.lists[kind])
    cake__interest_end(cake__interest_of_session(link));
}
