/* outage.h has what the modes share when they notify the clients that depend on a silent shard. Such clients are
 * blocked, subscribed or caching, so they send no command that could fail. */
#ifndef CAKE_RESP_SESSION_OUTAGE_H
#define CAKE_RESP_SESSION_OUTAGE_H

#define CAKE__OUTAGE_MS       10000u  /* Waiting clients are notified of a silence that has lasted this long. */
#define CAKE__KEYSPACE_EVENTS "__key" /* The names of the channels of keyspace events begin with this text. */

#endif
