/* rollback_guard.c: notices a disk that has gone back, as one does that is put back from a snapshot. Its acceptor has
 * forgotten what it has promised and taken, and would help a second winner.
 *
 * A storage counts its batches, and tells the count in every call and reply; the others keep the last one on their own
 * disks. A run that began below what an earlier one had reached is on a copy. Nobody counts its votes, and once it is
 * told so it goes on as another storage. This sees what a node in reach has heard, and no more. */
#include "register/link.h"
#include "register/view.h"

static bool has_gone_back(const cake__progress_t *heard, const cake__progress_t *now, uint64_t first_serial)
{
    return heard->storage == now->storage && heard->run != now->run && heard->serial > first_serial;
}

bool cake__rollback_guard_hear(cake_registers_t *registers, cake__register_peer_t *peer,
                               const cake__register_head_t *head)
{
    const cake__progress_t own = {registers->acceptor_status.storage, registers->run, registers->serving->serial};
    if (has_gone_back(&head->yours, &own, registers->serving->first_serial)) {
        cake__log(registers->node->log, CAKE_LOG_WARN,
                  "node %u has seen a newer state of this node's registers, so they are an old copy and do not vote in "
                  "place of the original acceptor",
                  peer->node_id);
        registers->acceptor_status.storage = cake__draw_u64(registers->env) | 1;
        cake__links_reset(registers); /* its own votes so far do not count either */
        cake__acceptor_status_changed(registers);
    }
    if (has_gone_back(&peer->heard, &head->own, head->first_serial))
        return false;
    if (peer->heard.storage != head->own.storage || peer->heard.serial <= head->own.serial)
        peer->heard = head->own;
    return true;
}

/* For each voter of the configuration. */
void cake__rollback_guard_save(const cake_registers_t *registers, const cake__progress_t *own, cake__buf_t *out)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    for (unsigned i = 0; i < configuration->count; i++) {
        const cake__register_peer_t *peer =
            cake__map_get_u64(&registers->links->peers, configuration->voters[i].node_id);
        if (configuration->voters[i].node_id == registers->node->id)
            cake__put_progress(out, own);
        else
            cake__put_progress(out, peer != NULL ? &peer->heard : &(cake__progress_t){0});
    }
}

int cake__rollback_guard_load(cake_registers_t *registers, cake__reader_t *reader, cake__progress_t *own)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    for (unsigned i = 0; i < configuration->count; i++) {
        cake__register_peer_t *peer = cake__register_peer(registers, configuration->voters[i].node_id);
        if (peer == NULL)
            return CAKE_ENOMEM;
        *(peer->node_id == registers->node->id ? own : &peer->heard) = cake__get_progress(reader);
    }
    return 0;
}
