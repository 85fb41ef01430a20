/* shard_events.c implements shard_events.h. generate.py compiles it after glue.c, in the same translation unit. */
#include "shard_events.h"

void on_shard_event(void *arg, const cake_shard_event_t *event)
{
    feed_t *feed = arg;
    const cake_change_t change = event->change != NULL ? *event->change : (cake_change_t){0};
    cake_typed_change_t typed;
    if (feed->last == NULL)
        return;
    const bool is_typed = event->change != NULL && cake_types_change(&change, &typed);
    letter_t *letter = letter_of(feed->last->mailbox, feed->last->route, is_typed ? typed.key : change.key,
                                 is_typed ? typed.name : change.value, event->position);
    if (letter == NULL) {
        answer(feed->last, CAKE_ENOMEM, NULL);
        feed->last = NULL;
        return;
    }
    letter->kind = !is_typed ? kind_of(&change) : typed.is_silent ? CHANGE_SILENT : (int)typed.kind;
    letter->number = (int64_t)event->shard * SHARD_EVENT_KINDS + event->kind;
    letter->version = change.timestamp;
    letter->expires_ms = change.expires_ms;
    post(letter);
}
