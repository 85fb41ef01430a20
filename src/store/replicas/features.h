/* features: what the replicas understand (see node/features.h). A replica that is away counts with what it last told,
 * also after a restart of this node; who has never met it asks the others (whereabouts.c). One that is unknown counts
 * as version 0.1.0, which understands none of it. */
#ifndef CAKE_STORE_FEATURES_H
#define CAKE_STORE_FEATURES_H

#include "store/store.h"

/* Whether the peer may be sent what takes this feature. Loop thread, as all of these. */
bool cake__peer_understands(const cake__peer_t *peer, cake__feature_t feature);
/* Whether the peer is later than 0.1.0, but has not told its version yet. */
bool cake__peer_awaits_version(const cake__peer_t *peer);
/* Whether this node and all replicas understand the feature. */
bool cake__replicas_understand(const cake_store_t *store, cake__feature_t feature);
/* Returns whether no replica is known to lack the feature. The answer suffices only for a request that an older node
 * rejects as a whole, because that rejection supplies what is unknown. Anything that is stored or replicated needs the
 * function above. */
bool cake__replicas_may_be_asked(const cake_store_t *store, cake__feature_t feature);
/* Which one does not, for a message: "node 3 (0.1.0) does not support versions: ...". False: there is none. */
#define CAKE__LACKING_TEXT 128u
bool cake__replicas_lack(const cake_store_t *store, cake__feature_t feature, char out[CAKE__LACKING_TEXT]);

/* ---- for peers.c and registry.c ---- */
void cake__peer_see_version(cake__peer_t *peer);                /* membership has news of it */
void cake__peer_hailed(cake__peer_t *peer, bool tells_version); /* it has sent a message of the store */
/* Another node has reported a replica with this causal length, perhaps before any news of its version has arrived. */
void cake__peer_expect_version(cake__peer_t *peer, uint32_t length);

/* ---- for whereabouts.c: of a replica that is away ---- */
bool cake__peer_lacks_version(const cake__peer_t *peer);               /* NULL: no */
void cake__put_version_of(cake__buf_t *out, const cake__peer_t *peer); /* a string; empty: NULL, or unknown */
void cake__get_version_of(cake__reader_t *reader, cake__peer_t *peer); /* taken only if it lacks one */

/* Meta "version/ID" is written whenever "replica/ID" is: heard u64 as there, then the version. A node of version 0.1.0
 * leaves it as it is, and then the two times differ: what it says is out of date. */
typedef struct cake__version_meta {
    char name[24];
    uint8_t value[8 + CAKE__VERSION_BYTES_MAX];
    cake_meta_write_t write;
} cake__version_meta_t;

void cake__version_meta(const cake__peer_t *peer, cake__version_meta_t *out);
int cake__versions_load(cake_store_t *store); /* after the registry */

#endif
