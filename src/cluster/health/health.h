/* health.h: the one computation behind every report of health. An *assessment* reads the open parts of a node, and each
 * check reports findings and denies signals. The first denial of a signal is the one that the operator sees, so a cause
 * is checked before its consequences.
 *
 *   health.c      assessments and the public calls   node.c      the node itself and its Redis port
 *   store.c       the store                          groups.c    the findings about groups
 *   registers.c   the registers                      votes.c     this node's votes in groups
 *   shards.c      the sharded keyspaces              domains.c   replicas that share a failure domain
 *   probe.h       asks the other nodes               port.h      the facts of the Redis port
 *   services.c    the states of shard services
 *   expectations.c   the groups that wait for a replica of this node
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_HEALTH_HEALTH_H
#define CAKE_CLUSTER_HEALTH_HEALTH_H

#include "cluster/health/port.h"
#include "cluster/health/probe.h"
#include "group/placement/ring.h"

#define CAKE__NODE_SET_MAX 64u

#define CAKE__WAIT_REMEDY "Keep the other nodes running until datacake wait returns."
#define CAKE__CONTACTING  "this node has just started and is still contacting the other nodes"

/* These bits select the signals to deny. A node that is not serving is not ready either. */
enum {
    CAKE__UNREADY = 1u << CAKE_SIGNAL_READY,
    CAKE__NOT_SERVING = 1u << CAKE_SIGNAL_SERVING | CAKE__UNREADY,
    CAKE__UNSAFE = 1u << CAKE_SIGNAL_SAFE_TO_STOP,
};

/* This set holds node IDs in ascending order. `count` may exceed CAKE__NODE_SET_MAX, and some IDs are then omitted. */
typedef struct cake__node_set {
    uint16_t ids[CAKE__NODE_SET_MAX];
    size_t count;
} cake__node_set_t;

/* A node that has started asks the other members whether a Raft group waits for its replica. Each round of those
 * requests is a probe, and this struct keeps the state between the rounds. */
typedef struct cake__expectations {
    cake__health_probe_t *probe;         /* This is the running round, or NULL. */
    char group[CAKE_GROUP_NAME_MAX + 1]; /* The previous round found this waiting group. The name may be empty. */
    cake__node_set_t silent;             /* These live members did not list their groups in the previous round. */
    uint64_t outage_ns; /* A group may have lacked its majority since this time. The value 0 means no such outage. */
} cake__expectations_t;

/* The first assessment of a node adds this extension. A part that has caught up stays so until it closes, because a
 * node must not become unready when it is assigned further votes. */
typedef struct cake__health {
    cake_node_t *node;
    uint64_t started_ns;
    cake__port_facts_fn port_facts; /* This is NULL without a Redis port. */
    void *port;
    bool has_documents;
    bool has_register_votes;
    bool has_group_votes;
    bool stays_ready; /* See cake__cluster_stay_ready. */
    cake__expectations_t expectations;
    cake__map_t targets; /* Group ID -> the replica has caught up once it has applied this index. */
} cake__health_t;

typedef struct cake__assessment {
    cake_node_t *node;
    cake__cluster_parts_t parts;
    cake__health_t *health;
    const cake__health_probe_t
        *probe;              /* This probe says which voters have confirmed that they are up. It may be NULL. */
    cake__port_facts_t port; /* cake__health_check_port sets this member. */
    bool hears_strangers;    /* A missing member may be running with another cluster key or cluster ID. */
    bool is_for_readiness;   /* The caller reads only CAKE_SIGNAL_READY, and no findings. */
    cake_health_t *result;
    cake_finding_fn on_finding; /* This may be NULL. */
    void *arg;
} cake__assessment_t;

typedef struct cake__phrase {
    char text[128];
} cake__phrase_t;

typedef struct cake__problem {
    const char *code;
    cake_severity_t severity;
    unsigned denied; /* These signals are denied with err. */
    int err;
    const char *group;
    const cake__node_set_t *nodes; /* This is NULL if the problem is the node's own. */
} cake__problem_t;

static inline cake__problem_t cake__catching_up(const char *group)
{
    return (cake__problem_t){"node_catching_up", CAKE_SEVERITY_WARNING, CAKE__UNREADY, CAKE_ENOTJOINED, group, NULL};
}

/* health.c */
/* Works like cake_cluster_health. probe may be NULL. */
int cake__assessment_run(cake_node_t *node, const cake__health_probe_t *probe, cake_health_t *result,
                         cake_finding_fn fn, void *arg);
/* Reports a finding. The formatted text has two lines: the cause and the remedy. */
__attribute__((format(printf, 3, 4))) void cake__assessment_report(cake__assessment_t *assessment,
                                                                   cake__problem_t problem, const char *format, ...);
/* Denies signals without a finding. */
__attribute__((format(printf, 4, 5))) void cake__assessment_deny(cake__assessment_t *assessment, unsigned signals,
                                                                 int err, const char *format, ...);

static inline bool cake__assessment_is_ready(const cake__assessment_t *assessment)
{
    return assessment->result->signals[CAKE_SIGNAL_READY].err == 0;
}

/* This struct says how a quorum would fare without this node. */
typedef struct cake__survival {
    const char *subject;     /* For example, "the store". */
    const char *remedy;      /* This sentence says how to get more voters. It is NULL if they come by themselves. */
    unsigned voters;         /* This count includes this node. */
    bool is_expected;        /* The other voters that seem to be up are a majority. */
    bool is_confirmed;       /* The other voters that have responded to the probe are a majority. */
    cake__node_set_t absent; /* These other voters seem to be down, or have not responded. */
} cake__survival_t;

void cake__assessment_judge_survival(cake__assessment_t *assessment, const cake__survival_t *survival);

cake_quorum_t cake__quorum_of(unsigned voters, unsigned up);
void cake__node_set_add(cake__node_set_t *set, uint16_t id);
/* Returns "node 3", "nodes 1, 2 and 3", or "nodes 1, 2, 3, 4, 5, 6, 7, 8 and 4 more". */
cake__phrase_t cake__phrase_nodes(const cake__node_set_t *set);
/* Returns "cannot survive another failure" or "can survive 1 more failure". */
cake__phrase_t cake__phrase_tolerance(cake_quorum_t quorum);
/* Says how to get missing voters back. Their nodes may be running, for example on a new disk. */
cake__phrase_t cake__phrase_revival(const cake_node_t *node, const cake__node_set_t *missing);
unsigned cake__count_live_members(const cake_node_t *node);
bool cake__is_any_node_missing(const cake__assessment_t *assessment);
/* Returns whether the node has had time to find the leaders since its groups were opened. */
bool cake__has_had_first_contact(const cake__assessment_t *assessment);
/* Says what to do about a group whose majority the node cannot see. The groups must be open. */
const char *cake__advise_on_majority(const cake__assessment_t *assessment);

/* node.c */
void cake__health_check_node(cake__assessment_t *assessment);
void cake__health_check_seeds(cake__assessment_t *assessment);
void cake__health_check_fitness(cake__assessment_t *assessment);
void cake__health_check_bootstrap_risk(cake__assessment_t *assessment);
void cake__health_check_port(cake__assessment_t *assessment);

/* store.c. The first function denies only the signal "serving", and reports no finding. */
void cake__health_check_store_reads(cake__assessment_t *assessment);
void cake__health_check_store(cake__assessment_t *assessment);
/* Returns whether a loss at this Unix time is still a finding. The time 0 stands for no loss. */
bool cake__health_shows_loss(const cake_node_t *node, uint64_t loss_ms);
/* These two functions say whether the peer acknowledges quorum writes, and whether it has responded to the probe. */
struct cake__peer;
bool cake__health_peer_is_fit(const struct cake__peer *peer);
bool cake__health_peer_has_responded(const cake__assessment_t *assessment, const struct cake__peer *peer);

/* shards.c */
void cake__health_check_shards(cake__assessment_t *assessment);
void cake__health_check_shard_survival(cake__assessment_t *assessment);

/* services.c */
void cake__health_check_services(cake__assessment_t *assessment);
void cake__health_check_service_survival(cake__assessment_t *assessment);

/* registers.c */
void cake__health_check_registers(cake__assessment_t *assessment);

/* expectations.c */
/* Returns true if no Raft group waits for a replica on this node. Otherwise the function marks the node as unready. */
bool cake__health_check_expectations(cake__assessment_t *assessment);
void cake__health_report_expectation(cake__assessment_t *assessment, const char *group);
void cake__expectations_reset(cake__expectations_t *expectations);

/* domains.c */
void cake__health_check_domains(cake__assessment_t *assessment);

/* groups.c */
void cake__health_check_groups(cake__assessment_t *assessment);

/* votes.c. This check runs last, because it asks other nodes only once nothing else denies readiness. */
void cake__health_check_group_votes(cake__assessment_t *assessment);

#endif
