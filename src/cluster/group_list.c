/* group_list.c: see group_list.h. */
#include "cluster/group_list.h"

void cake__group_list_init(cake__group_list_t *list, const cake_alloc_t *alloc, size_t entry_bytes, size_t name_offset)
{
    *list = (cake__group_list_t){.entry_bytes = entry_bytes, .name_offset = name_offset};
    cake__list_init(&list->entries);
    cake__map_init_unordered(&list->by_name, alloc);
}

void *cake__group_list_get(cake__group_list_t *list, const char *name)
{
    const size_t name_bytes = strlen(name) + 1;
    void *entry = cake__map_get(&list->by_name, cake__slice_str(name));
    if (entry != NULL)
        return entry;
    entry = cake__calloc(list->by_name.alloc, 1, list->entry_bytes + name_bytes);
    if (entry == NULL)
        return NULL;
    const char *key = memcpy((char *)entry + list->name_offset, name, name_bytes);
    if (cake__map_put(&list->by_name, cake__slice_str(key), entry) != 0) {
        cake__free(list->by_name.alloc, entry);
        return NULL;
    }
    cake__list_init(entry);
    cake__list_push_back(&list->entries, entry);
    return entry;
}

void cake__group_list_free(cake__group_list_t *list)
{
    for (cake__list_t *entry; (entry = cake__list_pop_front(&list->entries)) != NULL;)
        cake__free(list->by_name.alloc, entry);
    cake__map_free(&list->by_name);
}
