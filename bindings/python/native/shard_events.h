/* shard_events.h passes the events of single shards to Python. cffi reads this file too, so it has no directives. */

enum { SHARD_EVENT_KINDS = 16 };

/* Works like on_change. The number of the letter is the shard times SHARD_EVENT_KINDS, plus the kind of the event. */
void on_shard_event(void *feed, const cake_shard_event_t *event);
