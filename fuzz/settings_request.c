/* The input is a request that changes a cluster setting, and also the reply to such a request. */
#include "cluster/settings_request_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    (void)check_request(cake__slice(data, size));
    check_reply(cake__slice(data, size));
    return 0;
}
