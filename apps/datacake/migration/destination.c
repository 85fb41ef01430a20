/* destination.c has the functions of destination.h that all kinds of data share. */
#include "migration/destination.h"

#include "common/lines.h"

void batch_print_key(FILE *file, const char *verb, const key_batch_t *batch, size_t index)
{
    text_t name = TEXT_INIT(0);
    line_escape(&name, batch_name(batch, index));
    fprintf(file, "%s %s\n", verb, name.len > 0 ? name.data : "");
    text_free(&name);
}

int destination_probe(destination_t *destination)
{
    key_batch_t *batch = &destination->batch;
    for (size_t i = 0; i < batch->count; i++)
        batch->keys[i].exists = false;
    const int status = destination->ops->probe(destination);
    return status == 0 && batch->values.failed ? fail(destination->args, EXIT_OTHER, "out of memory") : status;
}

void destination_close(destination_t *destination)
{
    if (destination == NULL)
        return;
    text_free(&destination->batch.names);
    text_free(&destination->batch.values);
    destination->ops->close(destination);
}
