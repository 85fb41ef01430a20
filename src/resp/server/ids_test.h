/* ids_test.h helps tests to use the ID of a connection in commands. */
#ifndef CAKE_RESP_SERVER_IDS_TEST_H
#define CAKE_RESP_SERVER_IDS_TEST_H

#include "resp/server/scene_test.h"

#define COMMANDS_BYTES 256u

static inline uint64_t id_of(client_t *client)
{
    say(client, "CLIENT ID\r\n");
    assert_true(client_wait(client, has_line));
    cake__put_u8(&client->in, 0);
    const uint64_t id = strtoull((const char *)client->in.data + 1, NULL, 10);
    cake__buf_clear(&client->in);
    return id;
}

static inline const char *replace_id(char out[COMMANDS_BYTES], const char *text, uint64_t id)
{
    const char *mark = strchr(text, '#');
    (void)snprintf(out, COMMANDS_BYTES, "%.*s%llu%s", (int)(mark - text), text, (unsigned long long)id, mark + 1);
    return out;
}

/* The result is the text with the ID in place of #, and is valid until the end of the block. */
#define WITH_ID(text, id) replace_id((char[COMMANDS_BYTES]){0}, text, id)

#endif
