/* Requests of HTTP: any bytes give the same requests, and the same refusal, whole and in pieces. The first byte is the
 * length of a piece. */
#include "httpd/parser_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size > 0 && !reads_alike((const char *)data + 1, size - 1, 1u + data[0]))
        abort();
    return 0;
}
