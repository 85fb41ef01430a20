/* view.h: what this node knows of the set. Gossip says where nodes are and what they know, never who counts: that is in
 * the configuration, which is only ever told once it is chosen. */
#ifndef CAKE_REGISTER_VIEW_H
#define CAKE_REGISTER_VIEW_H

#include "register/registers.h"

/* Takes it if it is later. Questions of the one before are closed. */
void cake__configuration_learn(cake_registers_t *registers, const cake__configuration_t *told);
void cake__acceptor_status_changed(cake_registers_t *registers);
void cake__acceptor_status_publish_soon(cake_registers_t *registers);
/* What a node has published, or this one's own. False: it is not ALIVE, or has no registers. */
bool cake__acceptor_status_of(const cake_registers_t *registers, uint16_t node_id, cake__acceptor_status_t *out);
void cake__view_renew(void *registers); /* members have changed */
/* Returns whether this node lacks the UUID of a member whose set gossip has already delivered. */
bool cake__registers_await_uuid(const cake_registers_t *registers);

cake__voters_t cake__voters_alive(const cake_registers_t *registers); /* and on the storage that they joined with */
int cake__registers_refusal(const cake_registers_t *registers);       /* why no call needs to be tried; 0: it may be */
/* The same, or why it will probably fail; with what to do. */
int cake__registers_trouble(cake_registers_t *registers, char why[CAKE_REGISTER_MESSAGE_MAX]);
/* Returns a member or a replica of the store that is not alive and has not been removed. Returns 0 if there is none,
 * and -1 if the store cannot be asked. */
int cake__missing_node(cake_registers_t *registers);

/* Returns the timestamp, unless most replicas have reported clocks that are more than tolerance_ms behind it. In that
 * case, the result is the latest of those clocks. A mark from the future would end up in `gone`, and would put the IDs
 * of all clients in doubt until that time (rule 9). A silent replica does not count, because its clock may have been
 * set since its last report. */
cake_hlc_t cake__plausible_time(const cake_registers_t *registers, cake_hlc_t timestamp, uint64_t tolerance_ms);

/* Reports to controller.c that a call has found no acceptors. is_client is false for a private call. */
void cake__acceptors_wanted(cake_registers_t *registers, bool is_client);

#endif
