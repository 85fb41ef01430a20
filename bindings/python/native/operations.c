/* operations.c implements operations.h. generate.py compiles it after glue.c, in the same translation unit. */
#include <datacake/datacake.h>
#include <datacake/instance.h>

#include <stdlib.h>
#include <string.h>

#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#include "operations.h"

/* ---- Operations -------------------------------------------------------------------------------------------------- */

void cancellation_request(bool *is_canceled)
{
    __atomic_store_n(is_canceled, true, __ATOMIC_SEQ_CST);
}

static bool is_operation_canceled(void *arg)
{
    operation_job_t *job = arg;
    return __atomic_load_n(&job->is_canceled, __ATOMIC_SEQ_CST);
}

/* Without memory, the message is dropped. */
static void post_note(const operation_job_t *job, int kind, const char *message)
{
    letter_t *letter = letter_new(job->last->mailbox, job->last->route);
    if (letter != NULL)
        on_done(&(cake_result_t){.err = kind, .message = message}, letter);
}

static void on_operation_progress(const char *message, void *job)
{
    post_note(job, OPERATION_PROGRESS, message);
}

static void on_operation_line(const char *line, void *arg)
{
    operation_job_t *job = arg;
    job->line_count++;
    post_note(job, OPERATION_LINE, line);
}

static void on_operation_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    operation_job_t *job = arg;
    job->outcome = *outcome;
    on_done(&(cake_result_t){.err = err}, job->last);
}

int operation_start(gate_t *gate, cake_node_t *node, cake_cluster_operation_t *operation, operation_job_t *job,
                    mailbox_t *mailbox, uint64_t route)
{
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    operation->on_progress = on_operation_progress;
    operation->on_line = on_operation_line;
    operation->is_canceled = is_operation_canceled;
    operation->arg = job;
    job->last = letter_new(mailbox, route);
    const int err =
        job->last == NULL ? CAKE_ENOMEM : cake_cluster_operate_async(node, operation, on_operation_outcome, job);
    if (err != 0)
        letter_free(job->last);
    gate_count(gate, -1);
    return err;
}

/* ---- Backups ----------------------------------------------------------------------------------------------------- */

bool is_backup_canceled(void *arg)
{
    backup_job_t *job = arg;
    return __atomic_load_n(&job->is_canceled, __ATOMIC_SEQ_CST) || (job->gate != NULL && !gate_is_open(job->gate));
}

/* ---- Findings ---------------------------------------------------------------------------------------------------- */

static const char *append_finding_text(char **end, const char *text)
{
    const size_t size = strlen(text) + 1;
    const char *copy = memcpy(*end, text, size);
    *end += size;
    return copy;
}

void on_finding(const cake_finding_t *finding, void *arg)
{
    finding_list_t *list = arg;
    const char *group = finding->group != NULL ? finding->group : "";
    const size_t node_bytes = finding->node_count * sizeof *finding->nodes;
    const size_t text_bytes = strlen(finding->code) + strlen(finding->cause) + strlen(finding->remedy) + strlen(group);
    finding_copy_t *copy = malloc(sizeof *copy + node_bytes + text_bytes + 4);
    if (copy == NULL) {
        list->lacks_memory = true;
        return;
    }
    *copy = (finding_copy_t){.older = list->newest, .finding = *finding};
    list->newest = copy;
    if (node_bytes > 0)
        copy->finding.nodes = memcpy(copy + 1, finding->nodes, node_bytes);
    char *end = (char *)(copy + 1) + node_bytes;
    copy->finding.code = append_finding_text(&end, finding->code);
    copy->finding.cause = append_finding_text(&end, finding->cause);
    copy->finding.remedy = append_finding_text(&end, finding->remedy);
    copy->finding.group = append_finding_text(&end, group);
}

void finding_list_clear(finding_list_t *list)
{
    for (finding_copy_t *copy; (copy = list->newest) != NULL; free(copy))
        list->newest = copy->older;
}
