/* outline.c: the inline function of storage.h as a symbol, for bindings of other languages. */
#include <datacake/storage.h>

void cake_storage_free(cake_storage_t *storage)
{
    cake_storage_close(storage);
}
