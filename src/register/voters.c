/* voters.c: see voters.h. */
#include "register/voters.h"

cake__voter_facts_t cake__voter_facts(cake_registers_t *registers)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    const int own = cake__own_voter(registers);
    cake__voter_facts_t facts = {.is_voter = own >= 0 && (configuration->old >> own & 1) != 0,
                                 .count = (unsigned)__builtin_popcount(configuration->old)};
    facts.awaits_vote = own >= 0 && !facts.is_voter;
    facts.wanted = facts.possible = facts.count;
    for (unsigned i = 0; i < configuration->count; i++)
        facts.has_previous_disk |= configuration->voters[i].node_id == registers->node->id && (int)i != own;
    return facts;
}
