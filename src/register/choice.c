/* choice.c: three acceptors, or five where five nodes stand in three data centres; never fewer than there are. Who may
 * go does so only if another takes its place. */
#include "register/keeper.h"

typedef struct choice {
    const cake__nominee_t *all, *end;
    const cake__nominee_t *chosen[CAKE__ACCEPTORS_MAX];
    unsigned count;
} choice_t;

static unsigned wanted_size(const choice_t *choice)
{
    const char *centers[3];
    unsigned present = 0, nodes = 0, center_count = 0;
    for (const cake__nominee_t *nominee = choice->all; nominee < choice->end; nominee++) {
        present += nominee->as != CAKE__NOMINEE_IS_FIT;
        if (nominee->as == CAKE__NOMINEE_MAY_GO)
            continue;
        bool is_new = center_count < CAKE_COUNT_OF(centers) && nominee->data_center[0] != 0;
        for (unsigned i = 0; i < center_count; i++)
            is_new = is_new && strcmp(centers[i], nominee->data_center) != 0;
        if (is_new)
            centers[center_count++] = nominee->data_center;
        nodes++;
    }
    unsigned size = nodes >= 5 && center_count == 3 ? 5 : nodes >= 3 ? 3 : present == 0 ? nodes : present;
    return size > present ? size : present;
}

/* The least is taken first: a node in the place of its own lost disk, then one of the data centre that has the fewest.
 * UINT32_MAX: its node is chosen already. */
static uint32_t cost_of(const choice_t *choice, const cake__nominee_t *nominee)
{
    uint32_t neighbours = 0;
    bool is_its_own_heir = false;
    for (unsigned i = 0; i < choice->count; i++) {
        if (choice->chosen[i]->voter.node_id == nominee->voter.node_id)
            return UINT32_MAX;
        neighbours += strcmp(choice->chosen[i]->data_center, nominee->data_center) == 0;
    }
    for (const cake__nominee_t *other = choice->all; other < choice->end; other++)
        is_its_own_heir |= other->as == CAKE__NOMINEE_MAY_GO && other->voter.node_id == nominee->voter.node_id;
    return (uint32_t)nominee->as << 24 | (uint32_t)!is_its_own_heir << 20 | neighbours << 16 | nominee->voter.node_id;
}

cake__wanted_t cake__choose_acceptors(const cake__nominee_t *nominees, size_t count)
{
    choice_t choice = {.all = nominees, .end = nominees + count};
    cake__wanted_t wanted = {.count = 0};
    for (const unsigned size = wanted_size(&choice); choice.count < size && choice.count < CAKE__ACCEPTORS_MAX;) {
        const cake__nominee_t *best = NULL;
        uint32_t least = UINT32_MAX;
        for (const cake__nominee_t *nominee = choice.all; nominee < choice.end; nominee++) {
            const uint32_t cost = cost_of(&choice, nominee);
            best = cost < least ? nominee : best;
            least = cost < least ? cost : least;
        }
        if (best == NULL)
            break;
        choice.chosen[choice.count++] = best;
        wanted.voters[wanted.count++] = best->voter;
    }
    return wanted;
}
