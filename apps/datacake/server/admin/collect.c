#include "server/admin/collect.h"

#include "common/addressee.h"
#include "server/admin/shards.h"

#include <semaphore.h>
#include <stdlib.h>

typedef struct survey_call {
    /* The event loop thread stores the reply and then posts the semaphore, which all calls of a survey share. */
    cake_reply_t *reply;
    sem_t *replies;
} survey_call_t;

static int compare_nodes(const void *left, const void *right)
{
    return ((const survey_node_t *)left)->member.node_id - ((const survey_node_t *)right)->member.node_id;
}

/* Replicas are recorded on disk, so the list includes replicas that gossip has forgotten or has never seen. */
static void merge_nodes(survey_t *survey, const cake_member_t *members, size_t member_count,
                        const cake_peer_info_t *peers, size_t peer_count)
{
    for (size_t i = 0; i < member_count; i++) {
        if (members[i].is_self || members[i].status == CAKE_ALIVE || members[i].status == CAKE_SUSPECT)
            survey->nodes[survey->count++] = (survey_node_t){.member = members[i], .outcome = SURVEY_FAILED};
    }
    const size_t up_count = survey->count;
    for (size_t i = 0; i < peer_count; i++) {
        survey_node_t node = {.member = {.node_id = peers[i].node_id, .status = CAKE_DEAD}, .outcome = SURVEY_DOWN};
        if (!peers[i].is_replica || bsearch(&node, survey->nodes, up_count, sizeof node, compare_nodes) != NULL)
            continue;
        for (size_t k = 0; k < member_count; k++) {
            if (members[k].node_id == peers[i].node_id)
                node.member = members[k];
        }
        survey->nodes[survey->count++] = node;
    }
    qsort(survey->nodes, survey->count, sizeof *survey->nodes, compare_nodes);
}

static int list_nodes(const http_t *http, survey_t *survey)
{
    cake_member_t *members = NULL;
    cake_peer_info_t *peers = NULL;
    size_t member_count = 0, peer_count = 0;
    int err = cake_node_members(http->options.node, &members, &member_count);
    if (err == 0)
        err = cake_store_peers(http->options.store, &peers, &peer_count);
    if (err == 0) {
        survey->nodes = calloc(member_count + peer_count, sizeof *survey->nodes);
        err = survey->nodes == NULL ? CAKE_ENOMEM : 0;
    }
    if (err == 0)
        merge_nodes(survey, members, member_count, peers, peer_count);
    cake_members_free(members);
    cake_peers_free(peers);
    return err;
}

static void store_reply(cake_reply_t *reply, void *arg)
{
    survey_call_t *call = arg;
    call->reply = reply;
    sem_post(call->replies);
}

static int start_call(const http_t *http, uint16_t node_id, const char *path, const text_t *body, survey_call_t *call)
{
    addressee_t to;
    const int err = addressee_init(&to, http->options.node, node_id, SURVEY_TIMEOUT_MS);
    const cake_slice_t part = {body->data, body->len};
    return err != 0
               ? err
               : cake_channel_call_async(to.channel, path, &part, body->len > 0, &to.options, store_reply, call, NULL);
}

static void read_reply(survey_node_t *node, const cake_reply_t *reply)
{
    const cake_slice_t body = cake_reply_body(reply);
    node->err = cake_reply_err(reply);
    if (node->err == 0)
        node->report = json_loadb(body.data, body.len, 0, NULL);
    if (node->report != NULL)
        node->outcome = SURVEY_RECEIVED;
    else if (node->err == CAKE_EUNAVAILABLE)
        node->outcome = SURVEY_UNSUPPORTED;
    else if (node->err == 0)
        node->err = CAKE_EPARSE;
}

static int collect_reports(const http_t *http, const char *path, const text_t *body, survey_t *survey)
{
    survey_call_t *calls = calloc(survey->count, sizeof *calls);
    if (calls == NULL)
        return CAKE_ENOMEM;
    sem_t replies;
    sem_init(&replies, 0, 0);
    size_t pending = 0;
    for (size_t i = 0; i < survey->count; i++) {
        survey_node_t *node = &survey->nodes[i];
        if (node->member.is_self || node->outcome == SURVEY_DOWN)
            continue;
        calls[i].replies = &replies;
        node->err = start_call(http, node->member.node_id, path, body, &calls[i]);
        pending += node->err == 0;
    }
    while (pending > 0)
        pending -= sem_wait(&replies) == 0;
    for (size_t i = 0; i < survey->count; i++) {
        if (calls[i].reply != NULL)
            read_reply(&survey->nodes[i], calls[i].reply);
        cake_reply_free(calls[i].reply);
    }
    sem_destroy(&replies);
    free(calls);
    return 0;
}

int survey_ask(http_t *http, const char *path, const json_t *body, report_fn serve, survey_t *survey)
{
    text_t text = TEXT_INIT(0);
    *survey = (survey_t){0};
    if (body != NULL)
        text_json(&text, body);
    int err = text.failed ? CAKE_ENOMEM : list_nodes(http, survey);
    if (err == 0)
        err = collect_reports(http, path, &text, survey);
    text_free(&text);
    for (size_t i = 0; err == 0 && i < survey->count; i++) {
        survey_node_t *node = &survey->nodes[i];
        if (node->member.is_self) {
            node->report = serve(http, body);
            node->outcome = SURVEY_RECEIVED;
            node->has_clock = true;
            survey->local = node;
        } else {
            node->has_clock = cake_store_clock_offset(http->options.store, node->member.node_id, &node->clock_offset_ms,
                                                      &node->clock_error_ms) == 0;
        }
    }
    return err == 0 && (survey->local == NULL || survey->local->report == NULL) ? CAKE_ENOMEM : err;
}

int survey_take(http_t *http, survey_t *survey)
{
    const int err = survey_ask(http, REPORT_PATH, NULL, report_create, survey);
    if (err != 0 || json_object_set_new(survey->local->report, "shards", shards_describe(&http->options)) == 0)
        return err;
    return CAKE_ENOMEM;
}
