/* watch_from.h: watches that go on from a position. */
#ifndef CAKE_STORE_WATCH_FROM_H
#define CAKE_STORE_WATCH_FROM_H

#include "store/store.h"

void cake__watches_commit(cake__held_t *keyspace); /* the change is about to take effect */
/* A document is over: whom it cannot be told now begins anew. */
void cake__watches_expire(cake__held_t *keyspace, const cake_change_t *change);
void cake__watches_lose(cake__held_t *keyspace);       /* a document is over, and nobody can say which */
void cake__watches_wake(cake__held_t *keyspace);       /* The keyspace may have become sharded. */
bool cake__watches_hold(const cake__held_t *keyspace); /* purges have to wait for a watch */
void cake__keyspace_watches_free(cake__held_t *keyspace);

#endif
