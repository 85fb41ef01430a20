/* copy.c implements copy.h on top of the routes in server/admin/load.h. */
#include "backup/copy.h"

#include "backup/archive.h"
#include "client/ask.h"
#include "client/members.h"
#include "common/phrase.h"
#include "common/progress.h"

#include <stdio.h>

#define LOAD_TIMEOUT_MS (UINT64_C(7) * 24 * 3600 * 1000) /* The node limits each of its waits. */

static void print_outcome(const args_t *args, const response_t *response)
{
    json_t *answer = json_loadb(response->body.data, response->body.len, 0, NULL);
    if (args_has(args, "json"))
        fwrite(response->body.data, 1, response->body.len, stdout);
    else
        puts(text_of(answer, "message"));
    json_decref(answer);
}

static int request_copy(const args_t *args, const char *path)
{
    client_t *client = NULL;
    response_t response;
    const int refusal = client_from_args(args, &client);
    if (refusal != 0)
        return refusal;
    client_set_timeout(client, LOAD_TIMEOUT_MS);
    const int err = client_request(client, "POST", path, "", 0, NULL, NULL, &response);
    const int status = err == 0 && response.status == 200 ? 0 : client_fail(args, client, err, &response);
    if (status == 0)
        print_outcome(args, &response);
    response_free(&response);
    client_close(client);
    return status;
}

/* Each node has its own hidden documents. */
static int request_copy_at(member_t *member, void *path)
{
    response_t response;
    member->timeout_ms = LOAD_TIMEOUT_MS;
    const int status = member_request(member, "POST", path, &response);
    if (status == 0)
        print_outcome(member->args, &response);
    else
        (void)fail(member->args, status, "the hidden documents of node %lld were not moved: %s",
                   number_of(member->entry, "id"), member->why);
    response_free(&response);
    return status;
}

static int move_hidden_documents(const args_t *args, char *path)
{
    json_t *known = NULL;
    int status = members_read(args, &known);
    member_t self = members_find_self(args, known);
    if (status == 0)
        status = request_copy_at(&self, path);
    if (status == 0)
        status = members_ask_other_replicas(args, known, request_copy_at, path);
    json_decref(known);
    return status;
}

int keyspace_copy(const args_t *args)
{
    uint64_t shards = 0, replicas = 0, idle_s = 0;
    if (args->operand_count != 3)
        return fail(args, EXIT_USAGE, "copy requires two names: datacake keyspace copy FROM TO");
    if (args_has(args, "timeout"))
        return fail(args, EXIT_USAGE, "a copy has no time limit; leave out --timeout");
    if (args_number(args, "shards", 1, 1024, &shards) != 0 || args_number(args, "replicas", 1, 7, &replicas) != 0 ||
        args_number(args, "until-idle", 1, 3600, &idle_s) != 0)
        return EXIT_USAGE;
    text_t path = TEXT_INIT(0);
    text_printf(&path, "/cluster/copy?shards=%u&replicas=%u&confirm=%d&from=", (unsigned)shards, (unsigned)replicas,
                args_has(args, "confirm"));
    percent_encode(&path, args->operands[1], strlen(args->operands[1]));
    text_add(&path, "&to=");
    percent_encode(&path, args->operands[2], strlen(args->operands[2]));
    if (idle_s != 0) /* A node of version 0.4.0 rejects this parameter. */
        text_printf(&path, "&idle_ms=%llu", (unsigned long long)idle_s * 1000);
    if (args_has(args, "unverified")) /* A node of version 0.5.0 rejects this parameter. */
        text_add(&path, "&unverified=1");
    const int status = path.failed                                         ? fail(args, EXIT_OTHER, "out of memory")
                       : strcmp(args->operands[1], args->operands[2]) == 0 ? move_hidden_documents(args, path.data)
                                                                           : request_copy(args, path.data);
    text_free(&path);
    return status;
}

typedef struct loading {
    const args_t *args;
    client_t *client;
    progress_t progress;
    json_int_t load, keyspaces, records;
} loading_t;

static int send_chunk(cake__chunk_sink_t *sink, uint64_t number, cake_slice_t chunk)
{
    loading_t *loading = sink->arg;
    char path[96];
    response_t response;
    json_int_t keyspaces = 0, records = 0;
    snprintf(path, sizeof path, "/cluster/load?chunk=%llu&load=%lld", (unsigned long long)number,
             (long long)loading->load);
    const int err = client_request(loading->client, "POST", path, chunk.data, chunk.len, NULL, NULL, &response);
    json_t *answer =
        err == 0 && response.status == 200 ? json_loadb(response.body.data, response.body.len, 0, NULL) : NULL;
    const bool is_loaded =
        json_unpack(answer, "{s:I,s:I,s:I}", "load", &loading->load, "keyspaces", &keyspaces, "records", &records) == 0;
    loading->keyspaces += keyspaces;
    loading->records += records;
    if (!is_loaded || sink->checked.is_complete)
        progress_clear(&loading->progress);
    else
        progress_show(&loading->progress, 0, sink->checked.records);
    const int status = is_loaded ? 0 : client_fail(loading->args, loading->client, err, &response);
    json_decref(answer);
    response_free(&response);
    return status;
}

int restore_keyspaces(const draft_job_t *job, bool is_optional)
{
    loading_t loading = {.args = job->args};
    cake__backup_info_t info;
    cake__chunk_sink_t sink = CAKE__CHUNK_SINK_INIT(&job->draft);
    sink.take = send_chunk;
    sink.arg = &loading;
    (void)progress_start(&loading.progress, NULL, "restore", 0);
    loading.progress.unit = "records";
    int status = client_from_args(job->args, &loading.client);
    if (status != 0)
        return status;
    client_set_timeout(loading.client, LOAD_TIMEOUT_MS);
    status = job->is_archive ? archive_unpack(job, NULL, &sink) : cake__chunks_add_directory(&sink);
    client_close(loading.client);
    if (status == 0 && sink.checked.chunks == 0)
        return is_optional ? 0
                           : fail(job->args, EXIT_NOT_FOUND,
                                  "%s has no sharded keyspaces, and no database of the node is waiting for its keys",
                                  job->draft.from);
    if (status == 0)
        status = cake__chunks_finish(&sink, &info);
    if (status != 0)
        return status;
    printf("loaded %s with %s from %s", phrase_count(loading.keyspaces, "sharded keyspace").text,
           phrase_count(loading.records, "record").text, job->draft.from);
    if ((uint64_t)loading.keyspaces < info.sharded_keyspaces)
        printf(", and skipped %llu that the cluster already serves",
               (unsigned long long)info.sharded_keyspaces - (unsigned long long)loading.keyspaces);
    putchar('\n');
    fflush(stdout);
    if (loading.keyspaces == 0 && !is_optional)
        fail(job->args, 0,
             "nothing was loaded, and the cluster may have the data of another backup; to use this backup, restore it "
             "with --new-cluster, or restore its keys with --db or --keyspace");
    return 0;
}
