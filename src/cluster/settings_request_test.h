/* settings_request_test.h checks the decoders of settings_request.h with arbitrary bytes, for the test with the same
 * name and for the fuzz target. */
#ifndef CAKE_CLUSTER_SETTINGS_REQUEST_TEST_H
#define CAKE_CLUSTER_SETTINGS_REQUEST_TEST_H

#include "cluster/settings_request.h"

#define REQUEST_TEXT 64u

/* A request is either refused, or encodes to the same bytes again. Returns the result of the decoder. */
static inline int check_request(cake_slice_t bytes)
{
    char text[REQUEST_TEXT];
    cake__settings_request_t request;
    cake__buf_t again = {.alloc = cake__alloc_or_default(NULL)};
    memset(text, 'x', sizeof text); /* The decoder must not rely on zero bytes in the buffer. */
    const int err = cake__settings_read_request(bytes, text, sizeof text, &request);
    CAKE_ASSERT(bytes.len >= sizeof text ? err == CAKE_ETOOBIG : err == 0 || err == CAKE_EPARSE);
    if (err != 0)
        return err;
    const cake_slice_t value = cake__slice(request.value, request.value_len);
    CAKE_ASSERT(request.value != NULL ? request.value[request.value_len] == '\0' : request.value_len == 0);
    cake__settings_put_request(&again, request.author, cake__slice_str(request.name),
                               request.value != NULL ? &value : NULL);
    CAKE_ASSERT(cake__slice_equal(cake__buf_slice(&again), bytes));
    cake__buf_free(&again);
    return 0;
}

/* A reply reports a success only if it begins with a zero byte, and its reason is always a string. */
static inline void check_reply(cake_slice_t bytes)
{
    char why[CAKE__SETTINGS_REASON_TEXT];
    memset(why, 'x', sizeof why);
    const int err = cake__settings_read_reply(bytes, why);
    CAKE_ASSERT(bytes.len > 0 && *(const uint8_t *)bytes.data == 0 ? err == 0 : err < 0);
    CAKE_ASSERT(memchr(why, '\0', sizeof why) != NULL);
}

#endif
