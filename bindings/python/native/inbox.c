/* inbox.c: see inbox.h. It is compiled as a part of the module that generate.py makes.
 *
 * Only an event that finds the inbox empty causes a wake-up. A consumer that leaves events behind passes the wake-up
 * on, so a burst of events costs the loop thread one system call. */
#include <datacake/base.h>

#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "inbox.h"
#define HAVE_INBOX_H

struct inbox {
    unsigned references; /* This member is atomic. */
    int fd;              /* An eventfd if the inbox is polled. Otherwise -1, and consumers wait for the semaphore. */
    sem_t semaphore;
    pthread_mutex_t mutex; /* Protects the members below. */
    inbox_event_t *first, **end;
    size_t count;
    bool is_closed;
};

inbox_t *inbox_new(bool is_polled)
{
    inbox_t *inbox = malloc(sizeof *inbox);
    if (inbox == NULL)
        return NULL;
    *inbox = (inbox_t){.references = 1, .fd = -1, .mutex = PTHREAD_MUTEX_INITIALIZER, .end = &inbox->first};
    if (is_polled ? (inbox->fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) < 0 : sem_init(&inbox->semaphore, 0, 0) != 0) {
        free(inbox);
        return NULL;
    }
    return inbox;
}

inbox_t *inbox_retain(inbox_t *inbox)
{
    if (inbox != NULL)
        __atomic_add_fetch(&inbox->references, 1, __ATOMIC_RELAXED);
    return inbox;
}

void inbox_release(inbox_t *inbox)
{
    if (inbox == NULL || __atomic_sub_fetch(&inbox->references, 1, __ATOMIC_ACQ_REL) > 0)
        return;
    for (inbox_event_t *event; (event = inbox->first) != NULL; free(event))
        inbox->first = event->next;
    if (inbox->fd >= 0)
        close(inbox->fd);
    free(inbox);
}

int inbox_fd(const inbox_t *inbox)
{
    return inbox->fd;
}

void inbox_wake(inbox_t *inbox)
{
    if (inbox->fd >= 0)
        (void)eventfd_write(inbox->fd, 1);
    else
        (void)sem_post(&inbox->semaphore);
}

inbox_event_t *inbox_event_new(uint64_t id, int64_t number, cake_slice_t data)
{
    inbox_event_t *event = malloc(sizeof *event + data.len);
    if (event == NULL)
        return NULL;
    *event = (inbox_event_t){.header = {.id = id, .number = number, .len = data.len}};
    if (data.len > 0)
        memcpy(event + 1, data.data, data.len);
    return event;
}

bool inbox_push(inbox_t *inbox, inbox_event_t *event)
{
    pthread_mutex_lock(&inbox->mutex);
    *inbox->end = event;
    inbox->end = &event->next;
    const bool was_empty = inbox->count++ == 0;
    pthread_mutex_unlock(&inbox->mutex);
    return was_empty;
}

size_t inbox_count(inbox_t *inbox)
{
    pthread_mutex_lock(&inbox->mutex);
    const size_t count = inbox->count;
    pthread_mutex_unlock(&inbox->mutex);
    return count;
}

/* The caller must hold the mutex. */
static inbox_event_t *inbox_unlink(inbox_t *inbox, inbox_event_t **link)
{
    inbox_event_t *event = *link;
    if ((*link = event->next) == NULL)
        inbox->end = link;
    inbox->count--;
    return event;
}

bool inbox_withdraw(inbox_t *inbox, uint64_t id)
{
    pthread_mutex_lock(&inbox->mutex);
    inbox_event_t **link = &inbox->first;
    while (*link != NULL && (*link)->header.id != id)
        link = &(*link)->next;
    const bool is_found = *link != NULL;
    if (is_found)
        free(inbox_unlink(inbox, link));
    pthread_mutex_unlock(&inbox->mutex);
    return is_found;
}

void inbox_close(inbox_t *inbox)
{
    pthread_mutex_lock(&inbox->mutex);
    inbox->is_closed = true;
    pthread_mutex_unlock(&inbox->mutex);
    inbox_wake(inbox);
}

int64_t inbox_take(inbox_t *inbox, char *buffer, size_t size)
{
    const bool is_polled = inbox->fd >= 0;
    inbox_event_t *taken = NULL, **end = &taken;
    eventfd_t wakeups;
    size_t total = 0;
    if (is_polled)
        (void)eventfd_read(inbox->fd, &wakeups);
    else if (sem_wait(&inbox->semaphore) != 0)
        return 0;

    pthread_mutex_lock(&inbox->mutex);
    while (inbox->first != NULL && (is_polled || taken == NULL)) {
        const size_t needed = total + sizeof(inbox_header_t) + inbox->first->header.len;
        if (needed > size) {
            total = taken == NULL ? needed : total;
            break;
        }
        total = needed;
        *end = inbox_unlink(inbox, &inbox->first);
        end = &(*end)->next;
    }
    *end = NULL;
    const bool is_closed = inbox->is_closed, has_more = inbox->first != NULL;
    pthread_mutex_unlock(&inbox->mutex);
    if (has_more || is_closed)
        inbox_wake(inbox);

    for (inbox_event_t *event; (event = taken) != NULL; free(event)) {
        memcpy(buffer, &event->header, sizeof event->header);
        memcpy(buffer + sizeof event->header, event + 1, event->header.len);
        buffer += sizeof event->header + event->header.len;
        taken = event->next;
    }
    return total == 0 && is_closed ? -1 : (int64_t)total;
}
