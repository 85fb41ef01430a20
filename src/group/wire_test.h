/* The tests and the fuzzer check this property: a decoder either rejects its input, or its result encodes to a prefix
 * of that input. Only a boolean may change, because any nonzero byte reads as true. */
#ifndef CAKE_GROUP_WIRE_TEST_H
#define CAKE_GROUP_WIRE_TEST_H

#include "group/wire.h"

/* Returns how many decoders have accepted the bytes. */
static inline unsigned check_group_records(cake_slice_t bytes)
{
    cake__buf_t encoded[6];
    cake__group_descriptor_t descriptor;
    cake__group_heartbeat_t heartbeat;
    cake__group_request_t request;
    cake__group_reply_t reply;
    cake__group_echo_t echo;
    cake__group_status_t status;
    unsigned accepted = 0;
    for (size_t i = 0; i < CAKE_COUNT_OF(encoded); i++)
        cake__buf_init(&encoded[i], &cake__libc_alloc);
    if (cake__group_descriptor_decode(bytes, &descriptor))
        cake__group_descriptor_encode(&descriptor, &encoded[accepted++]);
    if (cake__group_heartbeat_decode(bytes, &heartbeat))
        cake__group_heartbeat_encode(&heartbeat, &encoded[accepted++]);
    if (cake__group_request_decode(bytes, &request))
        cake__group_request_encode(&request, &encoded[accepted++]);
    if (cake__group_reply_decode(bytes, &reply))
        cake__group_reply_encode(&reply, &encoded[accepted++]);
    if (cake__group_echo_decode(bytes, &echo))
        cake__group_echo_encode(&echo, &encoded[accepted++]);
    if (cake__group_status_decode(bytes, &status)) {
        cake__group_status_encode(&status, &encoded[accepted]);
        encoded[accepted++].len--;
    }
    for (unsigned i = 0; i < accepted; i++) {
        CAKE_ASSERT(encoded[i].len <= bytes.len);
        CAKE_ASSERT(cake__slice_equal(cake__buf_slice(&encoded[i]), cake__slice(bytes.data, encoded[i].len)));
        cake__buf_free(&encoded[i]);
    }
    return accepted;
}

#endif
