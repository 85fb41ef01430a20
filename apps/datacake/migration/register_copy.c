/* register_copy.c implements register_copy.h. */
#include "migration/register_copy.h"

#include "client/nodes.h"
#include "common/clock.h"
#include "common/lines.h"

#include <stdio.h>

#define RESERVED_PREFIX "datacake."
#define PAGE_KEYS       1000u

int register_copy_check_keyspace(const args_t *args, const char *keyspace)
{
    if (strncmp(keyspace, RESERVED_PREFIX, strlen(RESERVED_PREFIX)) != 0)
        return 0;
    return fail(args, EXIT_USAGE,
                "the keyspaces that start with \"" RESERVED_PREFIX "\" hold locks and the cluster's own records, which "
                "cannot be copied or dropped; choose another keyspace");
}

static void add_path(text_t *path, const char *keyspace, const cake_slice_t *key)
{
    text_add(path, "/registers/");
    percent_encode(path, keyspace, strlen(keyspace));
    if (key != NULL) {
        text_add(path, "/");
        percent_encode(path, key->data, key->len);
    }
}

/* A TTL has whole seconds, and is rounded up. */
int register_copy_put(const args_t *args, client_t *client, const register_copy_t *copy, bool replaces)
{
    const uint64_t now_ms = wall_ms();
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    add_path(&path, copy->keyspace, &copy->key);
    if (copy->expires_ms != 0)
        text_printf(&path, "?ttl=%llu",
                    copy->expires_ms > now_ms ? (unsigned long long)(copy->expires_ms - now_ms + 999) / 1000 : 1);
    client_set_headers(client, replaces ? NULL : "If-None-Match: *\r\n");
    const int err = path.failed ? CAKE_ENOMEM
                                : client_request(client, "PUT", path.data, copy->value.data, copy->value.len, NULL,
                                                 NULL, &response);
    client_set_headers(client, NULL);
    const int status = err == 0 && response.status == 200   ? 0
                       : err == 0 && response.status == 412 ? EXIT_CONFLICT
                                                            : client_fail(args, client, err, &response);
    response_free(&response);
    text_free(&path);
    return status;
}

bool register_copy_finds_any(const args_t *args, const char *keyspace)
{
    client_t *client = NULL;
    text_t path = TEXT_INIT(0);
    response_t response = {0};
    add_path(&path, keyspace, NULL);
    text_add(&path, "?limit=1");
    bool has_any = !path.failed && client_from_args(args, &client) == 0;
    if (has_any) {
        client_set_timeout(client, NODES_TRY_MS);
        has_any = client_request(client, "GET", path.data, NULL, 0, NULL, NULL, &response) == 0 &&
                  response.status == 200 && response.body.len > 0;
    }
    response_free(&response);
    text_free(&path);
    client_close(client);
    return has_any;
}

/* ---- Exporting and dropping -------------------------------------------------------------------------------------- */

typedef struct register_walk {
    const args_t *args;
    client_t *client;
    const char *keyspace;
    text_t path, line;
    text_t after; /* This key has been visited last. */
    size_t count;
    int (*visit)(struct register_walk *walk, cake_slice_t key); /* `path` has the path of the register. */
} register_walk_t;

/* The status 404 is no error, because a client may have deleted a listed register. */
static int send_request(register_walk_t *walk, const char *method, bool may_be_missing, response_t *response)
{
    *response = (response_t){0};
    const int err = walk->path.failed || walk->after.failed
                        ? CAKE_ENOMEM
                        : client_request(walk->client, method, walk->path.data, NULL, 0, NULL, NULL, response);
    text_clear(&walk->path);
    return err == 0 && (response->status == 200 || (may_be_missing && response->status == 404))
               ? 0
               : client_fail(walk->args, walk->client, err, response);
}

static int export_register(register_walk_t *walk, cake_slice_t key)
{
    response_t response;
    int status = send_request(walk, "GET", true, &response);
    if (status == 0 && response.status == 200) {
        const cake_slice_t value = {response.body.len > 0 ? response.body.data : "", response.body.len};
        text_clear(&walk->line);
        line_write(&walk->line, key, &value, 0, response.ttl_s != 0 ? wall_ms() + response.ttl_s * 1000 : 0);
        if (walk->line.failed)
            status = fail(walk->args, EXIT_OTHER, "out of memory");
        else if (client_print(NULL, walk->line.data, walk->line.len) != 0)
            status = fail(walk->args, EXIT_OTHER, "cannot write to standard output");
    }
    response_free(&response);
    return status;
}

static int delete_register(register_walk_t *walk, cake_slice_t key)
{
    response_t response;
    const int status = send_request(walk, "DELETE", true, &response);
    response_free(&response);
    return status;
}

static int visit_register(register_walk_t *walk, cake_slice_t key)
{
    add_path(&walk->path, walk->keyspace, &key);
    text_clear(&walk->after);
    text_append(&walk->after, key.data, key.len);
    return walk->visit(walk, key);
}

static int visit_page(register_walk_t *walk, const char *prefix, size_t *count)
{
    response_t page;
    add_path(&walk->path, walk->keyspace, NULL);
    text_printf(&walk->path, "?limit=%u&prefix=", PAGE_KEYS);
    percent_encode(&walk->path, prefix, strlen(prefix));
    text_add(&walk->path, "&after=");
    percent_encode(&walk->path, walk->after.data, walk->after.len);
    int status = send_request(walk, "GET", false, &page);
    *count = 0;
    for (size_t at = 0, len; status == 0 && at < page.body.len; at += len + 1, ++*count) {
        line_t line = {0};
        len = strcspn(page.body.data + at, "\n");
        status = line_parse_key(&line, page.body.data + at, len) == 0
                     ? visit_register(walk, line.key)
                     : fail(walk->args, EXIT_OTHER, "cannot read the list of registers: %s", line.message);
        line_free(&line);
    }
    response_free(&page);
    return status;
}

/* Visits the registers whose keys have the prefix, and then frees the members of the walk. */
static int walk_registers(register_walk_t *walk, const char *prefix)
{
    int status = register_copy_check_keyspace(walk->args, walk->keyspace);
    status = status != 0 ? status : client_from_args(walk->args, &walk->client);
    for (size_t count = PAGE_KEYS; status == 0 && count == PAGE_KEYS; walk->count += count)
        status = visit_page(walk, prefix, &count);
    client_close(walk->client);
    text_free(&walk->path);
    text_free(&walk->line);
    text_free(&walk->after);
    return status;
}

int register_copy_export(const args_t *args, const char *keyspace, const char *prefix)
{
    register_walk_t walk = {.args = args, .keyspace = keyspace, .visit = export_register};
    const int status = walk_registers(&walk, prefix);
    if (status == 0 && walk.count == 0 && *prefix == 0)
        return fail(args, EXIT_NOT_FOUND, "keyspace \"%s\" has no registers", keyspace);
    return status;
}

int register_copy_drop(const args_t *args, const char *keyspace)
{
    register_walk_t walk = {.args = args, .keyspace = keyspace, .visit = delete_register};
    const int status = walk_registers(&walk, "");
    if (status == 0)
        printf(args_has(args, "json") ? "{\"deleted\":%zu}\n" : "deleted %zu registers\n", walk.count);
    return status;
}
