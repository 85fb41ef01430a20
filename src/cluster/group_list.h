/* group_list.h declares a list with one entry for each name of a group, in the order of their discovery. */
#ifndef CAKE_CLUSTER_GROUP_LIST_H
#define CAKE_CLUSTER_GROUP_LIST_H

#include "cluster/cluster.h"

typedef struct cake__group_list {
    cake__list_t entries;
    cake__map_t by_name;
    size_t entry_bytes, name_offset;
} cake__group_list_t;

/* The type of the entries begins with a cake__list_t, and ends with the flexible array `name`. */
#define CAKE__GROUP_LIST_INIT(list, alloc, type) cake__group_list_init(list, alloc, sizeof(type), offsetof(type, name))

void cake__group_list_init(cake__group_list_t *list, const cake_alloc_t *alloc, size_t entry_bytes, size_t name_offset);
/* Returns the entry with this name, or NULL if memory is exhausted. The other members of a new entry are 0. */
void *cake__group_list_get(cake__group_list_t *list, const char *name);
void cake__group_list_free(cake__group_list_t *list);

#endif
