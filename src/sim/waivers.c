#include "sim/waivers.h"

#include "sim/groups.h"

bool cake__waive(const cake__trial_t *trial, const char *name, bool applies)
{
    if (applies && trial->options.waived != NULL)
        trial->options.waived(trial->options.waived_arg, name);
    return applies;
}

bool cake__waive_second_group(const cake__trial_t *trial)
{
    return cake__waive(trial, "unchecked-second-group", cake__may_groups_form_twice(trial));
}

/* The world knows neither the disks nor the hosts that are members. */
static bool is_any_member_affected(const cake__trial_t *trial, cake__fault_class_t fault)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if ((fault == CAKE__FAULT_DISK && (node->disk.is_full || node->disk.is_hanging)) ||
            (fault == CAKE__FAULT_HOST && node->state != CAKE__IS_UP))
            return true;
    }
    return false;
}

static unsigned find_causes(const cake__trial_t *trial, uint64_t since_ns)
{
    unsigned causes = 0;
    for (cake__fault_class_t fault = 0; fault < CAKE__FAULT_CLASSES; fault++) {
        if (cake__world_has_had_fault(trial->world, fault, since_ns) || is_any_member_affected(trial, fault))
            causes |= 1u << fault;
    }
    if ((trial->plan.kinds & CAKE_SIM_DELAY) != 0) /* This latency applies from the start to the end of the run. */
        causes |= CAKE__BY_DELAY;
    if (trial->impostor_address[0] != '\0' || trial->replaced != NULL)
        causes |= CAKE__BY_DUPLICATE;
    if (cake__has_lost_disks(trial) || trial->result->forgotten > 0 ||
        (trial->groups != NULL && trial->groups->has_lost_registers))
        causes |= CAKE__BY_LOST_DATA;
    return causes;
}

/* If several causes apply, the first one in the order of cake__cause_t counts. */
bool cake__excuse_error(const cake__trial_t *trial, unsigned causes, uint64_t sent_ns)
{
    static const char *const names[] = {"error-after-host",      "error-after-network",  "error-after-disk",
                                        "error-after-clock",     "error-after-alloc",    "error-after-delay",
                                        "error-after-duplicate", "error-after-lost-data"};
    _Static_assert((1u << CAKE_COUNT_OF(names)) - 1 == CAKE__BY_ANY_FAULT, "each cause has a name");
    const unsigned found = causes & find_causes(trial, sent_ns - cake__min_u64(sent_ns, CAKE__RECOVERY_NS));
    return found != 0 && cake__waive(trial, names[__builtin_ctz(found)], true);
}
