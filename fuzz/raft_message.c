/* This target decodes arbitrary bytes as Raft messages, and passes the valid messages to a member. */
#include "raft/message_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    (void)check_raft_messages(cake__slice(data, size));
    return 0;
}
