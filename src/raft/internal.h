/* internal.h: the functions that the files of the Raft core share. A handler receives only messages of the current
 * term, except for pre-votes and their replies. */
#ifndef CAKE_RAFT_INTERNAL_H
#define CAKE_RAFT_INTERNAL_H

#include "raft/raft.h"

/* raft.c */
void cake__raft_become_follower(cake__raft_t *raft, uint64_t term, cake__raft_id_t leader);
bool cake__raft_is_hard_state_stable(const cake__raft_t *raft);
/* Sends a message. If message.term is 0, the message gets the current term. */
void cake__raft_send(cake__raft_t *raft, cake__raft_id_t to, cake__raft_message_t message);

/* election.c */
void cake__raft_start_pre_vote(cake__raft_t *raft);
void cake__raft_start_election(cake__raft_t *raft);
void cake__raft_flush_vote(cake__raft_t *raft);
void cake__raft_on_pre_vote(cake__raft_t *raft, const cake__raft_message_t *request);
void cake__raft_on_request_vote(cake__raft_t *raft, const cake__raft_message_t *request);
void cake__raft_on_vote_reply(cake__raft_t *raft, const cake__raft_message_t *reply);

/* leader.c */
static inline size_t cake__raft_leading_bytes(unsigned member_count)
{
    return sizeof(cake__raft_leading_t) + member_count * sizeof(cake__raft_progress_t);
}

void cake__raft_become_leader(cake__raft_t *raft);
/* Returns NULL unless this member leads and the ID is in its configuration. */
cake__raft_progress_t *cake__raft_progress_of(const cake__raft_t *raft, cake__raft_id_t id);
int cake__raft_step_leader(cake__raft_t *raft, const cake__raft_event_t *event);
void cake__raft_reconnect(cake__raft_t *raft, cake__raft_id_t id);
void cake__raft_flush_leader(cake__raft_t *raft, cake__raft_set_t reachable);
void cake__raft_on_append_reply(cake__raft_t *raft, const cake__raft_message_t *reply);

/* follower.c */
int cake__raft_on_append_entries(cake__raft_t *raft, const cake__raft_message_t *request);
void cake__raft_flush_follower(cake__raft_t *raft);

/* membership.c */
/* Works like cake__raft_log_put, and keeps raft->config equal to the latest configuration in the log. */
int cake__raft_put_entry(cake__raft_t *raft, uint64_t index, const cake__raft_entry_t *entry);
void cake__raft_reload_config(cake__raft_t *raft);
int cake__raft_reconfigure(cake__raft_t *raft, const cake__raft_config_t *config);
void cake__raft_continue_reconfiguration(cake__raft_t *raft);
int cake__raft_rescue(cake__raft_t *raft, const cake__raft_config_t *config);

/* snapshot.c */
void cake__raft_on_install_snapshot(cake__raft_t *raft, const cake__raft_message_t *request);
void cake__raft_on_snapshot_reply(cake__raft_t *raft, const cake__raft_message_t *reply);
void cake__raft_finish_chunk(cake__raft_t *raft, bool is_stored);
void cake__raft_adopt_snapshot(cake__raft_t *raft, const cake__raft_snapshot_t *snapshot);

#endif
