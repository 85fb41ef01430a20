#include "server/admin/shard_check.h"

#include "common/json_fields.h"
#include "server/admin/collect.h"
#include "server/admin/report.h"

/* ---- One node ---------------------------------------------------------------------------------------------------- */

static void describe_check(const cake_redis_shard_check_t *check, void *out)
{
    json_t *rejections = json_array(), *costs = json_array();
    for (size_t i = 0; i < check->rejection_count; i++) {
        const cake_redis_rejection_t *rejection = &check->rejections[i];
        json_array_append_new(rejections, json_pack("{s:s,s:b,s:s,s:I,s:s}", "command", rejection->command, "in_multi",
                                                    rejection->is_in_multi, "reason", rejection->reason, "count",
                                                    (json_int_t)rejection->count, "example", rejection->example));
    }
    for (size_t i = 0; i < check->cost_count; i++) {
        const cake_redis_cost_t *cost = &check->costs[i];
        json_array_append_new(costs, json_pack("{s:s,s:s,s:I,s:s,s:s?}", "command", cost->command, "reason",
                                               cost->reason, "count", (json_int_t)cost->count, "example", cost->example,
                                               "hash_tag", cost->hash_tag[0] == '\0' ? NULL : cost->hash_tag));
    }
    *(json_t **)out = json_pack("{s:i,s:b,s:I,s:o,s:I,s:o}", "db", (int)check->db, "running", check->is_running,
                                "commands", (json_int_t)check->commands, "rejections", rejections,
                                "cross_shard_commands", (json_int_t)check->cross_shard_commands, "costs", costs);
}

/* A node that serves no Redis clients has nothing to observe, and returns {"db": null}. A node without a check returns
 * an empty object. */
json_t *shard_check_serve(http_t *http, const json_t *body)
{
    cake_redis_t *redis = http->options.redis;
    const uint64_t seconds = (uint64_t)number_of(body, "seconds");
    json_t *result = NULL;
    if (redis == NULL)
        return json_pack("{s:n}", "db");
    int err = seconds == 0 ? 0 : cake_redis_start_shard_check(redis, (unsigned)number_of(body, "db"), seconds * 1000);
    if (err == 0)
        err = cake_redis_read_shard_check(redis, describe_check, (void *)&result);
    return err == 0 ? result : json_object();
}

/* ---- All nodes --------------------------------------------------------------------------------------------------- */

static bool is_same_row(const json_t *left, const json_t *right)
{
    return strcmp(text_of(left, "command"), text_of(right, "command")) == 0 &&
           strcmp(text_of(left, "reason"), text_of(right, "reason")) == 0 &&
           is_so(left, "in_multi") == is_so(right, "in_multi");
}

/* Keeps the most frequent cost or rejection first. Returns false if the process is out of memory. */
static bool add_row(json_t *list, json_t *row)
{
    long long count = number_of(row, "count");
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (is_same_row(json_array_get(list, i), row)) {
            count += number_of(json_array_get(list, i), "count");
            json_array_remove(list, i);
            break;
        }
    }
    size_t at = 0;
    while (at < json_array_size(list) && number_of(json_array_get(list, at), "count") >= count)
        at++;
    return json_object_set_new(row, "count", json_integer(count)) == 0 && json_array_insert(list, at, row) == 0;
}

static bool add_rows(json_t *list, const json_t *rows)
{
    bool is_complete = true;
    for (size_t i = 0; i < json_array_size(rows); i++)
        is_complete &= add_row(list, json_array_get(rows, i));
    return is_complete;
}

static json_t *add_results(const survey_t *survey)
{
    const json_t *db = survey_section(survey->local, "db");
    json_t *rejections = json_array(), *costs = json_array(), *observed = json_array(), *missing = json_array();
    long long examined = 0, across = 0;
    bool is_complete = true;
    SURVEY_FOR_EACH(node, survey)
    {
        if (json_is_null(survey_section(node, "db")))
            continue;
        const bool has_observed = json_equal(survey_section(node, "db"), db);
        is_complete &=
            json_array_append_new(has_observed ? observed : missing, json_integer(node->member.node_id)) == 0;
        if (!has_observed)
            continue;
        examined += number_of(node->report, "commands");
        across += number_of(node->report, "cross_shard_commands");
        is_complete &= add_rows(rejections, survey_section(node, "rejections"));
        is_complete &= add_rows(costs, survey_section(node, "costs"));
    }
    json_t *result = json_pack("{s:I,s:b,s:o,s:o,s:I,s:o,s:I,s:o}", "db", json_integer_value(db), "running",
                               is_so(survey->local->report, "running"), "nodes", observed, "missing_nodes", missing,
                               "commands", (json_int_t)examined, "rejections", rejections, "cross_shard_commands",
                               (json_int_t)across, "costs", costs);
    if (is_complete)
        return result;
    json_decref(result);
    return NULL;
}

/* request->own holds the body of the calls, and afterward the response. */
static void *ask_nodes(void *arg)
{
    request_t *request = arg;
    http_t *http = request->http;
    survey_t survey;
    int err = survey_ask(http, SHARD_CHECK_PATH, request->own, shard_check_serve, &survey);
    if (err == 0 && !json_is_integer(survey_section(survey.local, "db")))
        err = CAKE_ENOTFOUND;
    json_decref(request->own);
    request->own = err == 0 ? add_results(&survey) : NULL;
    survey_free(&survey);
    http_leave(http);
    request_done(&(cake_result_t){.err = err, .message = ""}, request);
    return NULL;
}

httpd_next_t shard_check_get(request_t *request)
{
    if (!request->is_started) {
        (void)job_start(request, ask_nodes);
        return HTTPD_GO_ON;
    }
    if (request->answer.err == CAKE_ENOTFOUND)
        return request_error(request, CAKE_ENOTFOUND,
                             "no check has been started since this node started; run datacake shards --check DATABASE");
    if (request->answer.err != 0)
        return request_error(request, request->answer.err, NULL);
    return request_json(request, 200, json_incref(request->own), 0);
}

httpd_next_t shard_check_start(request_t *request)
{
    const char *db_text = request_query(request, "db"), *seconds_text = request_query(request, "seconds");
    uint64_t db, seconds = SHARD_CHECK_DEFAULT_S;
    if (request->is_started)
        return shard_check_get(request);
    if (db_text == NULL || parse_number(db_text, 0, CAKE_REDIS_DBS_MAX - 1, &db) != 0 ||
        (seconds_text != NULL && parse_number(seconds_text, 1, CAKE_REDIS_SHARD_CHECK_MAX_MS / 1000, &seconds) != 0))
        return request_error(request, CAKE_EINVAL, "the query must have db=0 to 15, and may have seconds=1 to 86400");
    if ((request->http->options.redis_modes->consistent_dbs >> db & 1) == 0) {
        request_refuse(request, 409, "conflict",
                       "database %u is not consistent on this node, and only a consistent database can be sharded; "
                       "first run: datacake config set db.%u consistent",
                       (unsigned)db, (unsigned)db);
        return request_error(request, 0, NULL);
    }
    request->own = json_pack("{s:i,s:i}", "db", (int)db, "seconds", (int)seconds);
    return request->own == NULL ? request_error(request, CAKE_ENOMEM, NULL) : shard_check_get(request);
}

void shard_check_end(request_t *request)
{
    json_decref(request->own);
    request->own = NULL;
}
