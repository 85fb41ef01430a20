/* survey.h asks all live nodes for the state of their shards. The planner and the status commands use the result. */
#ifndef CAKE_STORE_SURVEY_H
#define CAKE_STORE_SURVEY_H

#include "store/sharding/shards.h"

/* A node reports every shard that lists it or has a copy on it. */
typedef struct cake__copy_report {
    uint32_t number;
    bool has_copy;
    bool is_outdated;  /* The copy belongs to an older lineage (lineage.h). */
    bool is_caught_up; /* The shard is moving, and the node has the writes of earlier epochs. */
    bool is_served; /* A Redis database of the node uses the keyspace. Every node reports that for the first shard. */
    cake__service_report_t services; /* A node with a service reports the first shard in any case. */
    uint64_t epoch; /* The node is a member in this epoch, and has it on disk. The epoch is 0 otherwise. */
    uint64_t live;
    uint64_t tombstones;
    uint64_t row_bytes; /* An average record has this many bytes (sampling.h). The size is unknown if it is 0. */
} cake__copy_report_t;

/* This struct describes the room in a node's storage backend, which also holds the unsharded keyspaces. */
typedef struct cake__node_room {
    bool is_known; /* This is false for version 0.4.0, and for a backend that has no limit or does not report it. */
    uint64_t used_bytes;
    uint64_t free_bytes; /* The node accepts shards until it has used this much more. */
    bool is_disk;        /* Unlike memory, this room does not grow by evictions when a shard arrives. */
} cake__node_room_t;

typedef struct cake__node_report {
    uint16_t node_id;
    bool is_full; /* The node cannot accept more shards at present. */
    uint32_t disk;
    uint64_t version; /* The numbers of the shards belong to this version of the plan. */
    uint64_t stored_version;
    uint64_t capacity_bytes; /* The capacity is 0 if it is unknown. */
    cake__node_room_t room;
    uint64_t machine;            /* This is the hash of the machine's name, or 0. */
    cake__copy_report_t *copies; /* The array is sorted by the numbers of the shards. */
    size_t copy_count;
    uint64_t records; /* This is the sum of the documents and tombstones of the copies. */
} cake__node_report_t;

/* A survey has the reports of this node and of the peers that have responded, in no particular order. */
typedef struct cake__store_survey {
    cake__node_report_t *nodes;
    size_t count;
} cake__store_survey_t;

/* The survey is valid until the callback returns. It is empty if the store is stopping. */
typedef void (*cake__store_survey_fn)(const cake__store_survey_t *survey, void *arg);

/* Returns 0, CAKE_ENOMEM or CAKE_ECLOSED. After 0, the callback runs once, later. */
int cake__store_survey(cake_store_t *store, cake__store_survey_fn done, void *arg);
/* Ends the running surveys early, because the store is stopping. */
void cake__store_surveys_cancel(cake_store_t *store);

/* These functions return NULL if there is no such report. `node` may be NULL. */
const cake__node_report_t *cake__survey_node(const cake__store_survey_t *survey, uint16_t node_id);
const cake__copy_report_t *cake__survey_copy(const cake__node_report_t *node, size_t number);
/* Returns zeroes if there is no such report. `node` may be NULL. */
cake__service_report_t cake__survey_services(const cake__node_report_t *node, size_t number);

void cake__handle_survey(cake_rpc_call_t *call, void *store);

/* ---- capacity.c -------------------------------------------------------------------------------------------------- */

/* This struct holds what this node knows about the room in its storage backend. */
typedef struct cake__capacity {
    uint64_t machine;
    uint64_t total_bytes;
    cake__node_room_t room;
    bool is_nearly_full;
    uint64_t full_until_ns; /* A copy has filled the backend, so the node declines shards until this time. */
    unsigned failed_copies;
    uint64_t due_ns; /* The next measurement starts at this time, which is CAKE_NEVER while one is running. */
    cake_work_t work;
    uint64_t found_total_bytes; /* This member and the next one belong to the running measurement. */
    cake__node_room_t found_room;
} cake__capacity_t;

void cake__capacity_init(cake_store_t *store);
void cake__capacity_update(cake_store_t *store);

/* Fills in capacity_bytes, room, machine and is_full. */
void cake__capacity_report(cake_store_t *store, cake__node_report_t *report);

#endif
