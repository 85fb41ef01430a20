#include "resp/commands/listing.h"

void cake__listing_free(cake__listing_t *listing)
{
    cake__free(listing->plan->alloc, listing->all);
    cake__buf_free(&listing->bytes);
}

void cake__listing_drop(cake__listing_t **waiting)
{
    if (*waiting == NULL)
        return;
    cake__listing_free(*waiting);
    cake__free((*waiting)->plan->alloc, *waiting);
    *waiting = NULL;
}
