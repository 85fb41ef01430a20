/* signals.h turns the committed effects of consistent databases into signals for the waiters (waiters.h).
 *
 * Effects can arrive while another thread uses the waiters, so the signals pass through a buffer. */
#ifndef CAKE_RESP_BLOCKING_SIGNALS_H
#define CAKE_RESP_BLOCKING_SIGNALS_H

#include "base/bytes.h"
#include "resp/blocking/waiters.h"

/* Appends the signals for encoded effects. The caller has to handle the effects on whole databases. */
void cake__signals_note(cake__buf_t *signals, cake_slice_t effects);
void cake__signals_deliver(cake_slice_t signals, cake__waiters_t *waiters);

#endif
