/* The tests and the fuzzer check this property of the formats in remote.h: a decoder either rejects its input, or
 * returns values that its callers can use without further checks. */
#ifndef CAKE_GROUP_REMOTE_REMOTE_TEST_H
#define CAKE_GROUP_REMOTE_REMOTE_TEST_H

#include "group/remote/export.h"
#include "group/remote/remote.h"

static inline void check_remote_text(const char *text, size_t max_len)
{
    CAKE_ASSERT(*text == 0 || cake__is_name(cake__slice_str(text), max_len));
}

/* The metrics come once and last, because a caller takes them as the sign of a complete reply. */
static inline void check_remote_report(const cake_groups_report_t *report, void *arg)
{
    bool *has_stats = arg;
    CAKE_ASSERT(!*has_stats && report->err == 0 && (report->replica == NULL) != (report->stats == NULL));
    *has_stats = report->stats != NULL;
    if (report->replica == NULL)
        return;
    check_remote_text(report->replica->name, CAKE_GROUP_NAME_MAX);
    check_remote_text(report->replica->kind, CAKE_GROUP_NAME_MAX);
    check_remote_text(report->replica->why, SIZE_MAX);
    CAKE_ASSERT(report->replica->member_count <= CAKE_COUNT_OF(report->replica->members));
}

/* Returns how many decoders have accepted the bytes. */
static inline unsigned check_remote_messages(cake_slice_t bytes)
{
    cake_groups_operation_t operation;
    const char *prefix;
    bool has_stats = false, is_restricted;
    const bool is_reply = cake__groups_reports_decode(1, bytes, check_remote_report, &has_stats) == 0;
    CAKE_ASSERT(is_reply == has_stats);
    if (is_reply)
        (void)cake__groups_progress_decode(bytes);
    const bool is_inspection = cake__groups_inspection_decode(bytes, &prefix);
    CAKE_ASSERT(cake__groups_inspection_cause(bytes) == CAKE__INSPECTION_PLAIN || bytes.len >= 3);
    if (is_inspection && prefix != NULL)
        check_remote_text(prefix, CAKE_GROUP_NAME_MAX);
    const bool is_operation = cake__groups_operation_decode(bytes, &operation, &is_restricted);
    if (is_operation) {
        check_remote_text(operation.group, CAKE_GROUP_NAME_MAX);
        check_remote_text(operation.dir, CAKE__GROUPS_DIR_MAX);
        CAKE_ASSERT(operation.action != CAKE_GROUPS_BACKUP || operation.dir[0] == '/');
    }
    cake__manifest_t manifest;
    cake_slice_t chunk;
    if (cake__export_reply_decode(bytes, &manifest, &chunk) == 0)
        CAKE_ASSERT(manifest.snapshot.config.count <= CAKE__RAFT_MEMBERS_MAX && chunk.len < bytes.len);
    return (unsigned)is_reply + is_inspection + is_operation;
}

#endif
