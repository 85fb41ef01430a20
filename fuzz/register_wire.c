/* Any bytes, as each part of what nodes send each other about registers, and as a row with the changes of a round. */
#include "register/wire_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    for (wire_part_t part = 0; part < WIRE_PARTS; part++)
        (void)wire_check_part(part, cake__slice(data, size));
    (void)wire_check_round(cake__slice(data, size));
    return 0;
}
