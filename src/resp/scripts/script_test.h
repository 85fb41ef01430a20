/* script_test.h: a node with a client, which sends it programs. */
#ifndef CAKE_RESP_SCRIPTS_SCRIPT_TEST_H
#define CAKE_RESP_SCRIPTS_SCRIPT_TEST_H

#include <stdlib.h>

#include "resp/clients_test.h"

#define TOO_LONG  "-ERR the script exceeded the time limit of 50 ms; nothing was written\r\n"
#define TOO_LARGE "-ERR the script exceeded the memory limit of 64 MiB; nothing was written\r\n"

typedef struct {
    cluster_t cluster;
    client_t client;
} fixture_t;

static inline int open_node(void **state)
{
    fixture_t *fixture = calloc(1, sizeof *fixture);
    cluster_open(&fixture->cluster, 1, 1, NULL);
    cluster_answer(&fixture->cluster, 1);
    client_open(&fixture->client, &fixture->cluster, 1);
    *state = fixture;
    return 0;
}

static inline int close_node(void **state)
{
    fixture_t *fixture = *state;
    client_close(&fixture->client);
    cluster_close(&fixture->cluster);
    free(fixture);
    return 0;
}

static inline client_t *client_of(void **state)
{
    return &((fixture_t *)*state)->client;
}

/* The answer begins so. `text` is the one word of the command that has spaces. */
static inline void assert_begins(client_t *client, const char *before, const char *text, const char *behind,
                                 const char *answer)
{
    cake__buf_t line;
    cake__buf_init(&line, &cake__libc_alloc);
    cake__put_bytes(&line, before, strlen(before));
    cake__put_bytes(&line, " \"", 2);
    for (; *text != '\0'; text++) {
        if (strchr("\"\\\n", *text) != NULL)
            cake__put_u8(&line, '\\');
        cake__put_u8(&line, (uint8_t)(*text == '\n' ? 'n' : *text));
    }
    cake__put_bytes(&line, "\" ", 2);
    cake__put_bytes(&line, behind, strlen(behind));
    cake__put_bytes(&line, "\r\n", 2);
    CAKE_ASSERT(line.err == 0 && line.data != NULL);
    client->awaits = 1;
    client_send(client, cake__buf_slice(&line));
    assert_true(client_wait(client, client_is_answered));
    client->in.len = (size_t)cake__min_u64(client->in.len, strlen(answer));
    cake__put_u8(&client->in, 0);
    if (strcmp((const char *)client->in.data, answer) != 0)
        fail_msg("%.*s gets %s, not %s", (int)cake__min_u64(line.len, 200), line.data, client->in.data, answer);
    cake__buf_clear(&client->in);
    cake__buf_free(&line);
}

#define ON_A_NODE(test) cmocka_unit_test_setup_teardown(test, open_node, close_node)

#endif
