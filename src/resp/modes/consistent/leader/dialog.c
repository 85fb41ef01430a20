#include "resp/modes/consistent/leader/runner.h"
#include "store/frontend.h"

/* This struct describes one RPC. Only the event loop thread can send it, so the worker waits at the gate meanwhile. */
typedef struct {
    cake__runner_t *runner;
    cake__piece_t piece;
    int err;
    cake_gate_t gate;
} exchange_t;

static void end_exchange(exchange_t *exchange, int err)
{
    cake_env_t *env = exchange->runner->context.store->env;
    exchange->err = err;
    env->ops->gate_open(env, &exchange->gate);
}

static void on_response(cake_reply_t *reply, void *arg)
{
    exchange_t *exchange = arg;
    cake__dialog_t *dialog = &exchange->runner->shard_state.dialog;
    cake__reader_t reader = cake__reader(cake_reply_body(reply).data, cake_reply_body(reply).len);
    const cake__piece_t piece = cake__piece_read(&reader);
    const int err = cake_reply_err(reply) != 0 ? cake_reply_err(reply) : reader.err;
    if (err == 0)
        cake__put_bytes(&dialog->answer, piece.bytes.data, piece.bytes.len);
    dialog->answer_kind = piece.kind;
    cake_reply_free(reply);
    end_exchange(exchange, err != 0 ? err : dialog->answer.err);
}

static void send_request(void *arg)
{
    exchange_t *exchange = arg;
    cake__runner_t *runner = exchange->runner;
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    cake__buf_t head = {.alloc = runner->context.alloc};
    cake__dialog_request_begin(&(cake__dialog_request_t){envelope->id, runner->shard_state.number,
                                                         runner->shard_state.dialog.sequence++, exchange->piece},
                               &head);
    const cake_slice_t parts[] = {cake__buf_slice(&head), exchange->piece.bytes};
    const int err = head.err != 0 ? head.err
                                  : cake__store_call_path(runner->context.store, runner->node_id,
                                                          "/" CAKE__RESP_SERVICE "/" CAKE__DIALOG_METHOD, parts, 2,
                                                          envelope->patience_ms, on_response, exchange, NULL);
    cake__buf_free(&head);
    if (err != 0)
        end_exchange(exchange, err);
}

static int exchange_piece(cake__runner_t *runner, cake__piece_t piece)
{
    cake_env_t *env = runner->context.store->env;
    exchange_t exchange = {runner, piece};
    cake_post_t post = {.fn = send_request, .arg = &exchange};
    env->ops->gate_init(env, &exchange.gate);
    env->ops->post(env, &post);
    env->ops->gate_wait(env, &exchange.gate);
    env->ops->gate_destroy(env, &exchange.gate);
    return exchange.err;
}

bool cake__dialog_send(cake__runner_t *runner, cake__piece_kind_t kind, cake_slice_t message)
{
    cake__dialog_t *dialog = &runner->shard_state.dialog;
    cake__piece_t rest = {kind, message};
    CAKE_ASSERT(runner->is_on_worker && kind != CAKE__PIECE_PARTIAL);
    cake__buf_reuse(&dialog->answer);
    do {
        if (exchange_piece(runner, cake__piece_take(&rest, runner->shard_state.piece_bytes)) != 0)
            return cake__refuse(runner, CAKE__REFUSED_CHANGED);
    } while (dialog->answer_kind == CAKE__PIECE_PARTIAL);
    return true;
}

/* If the leader runs the same item a second time, the changes of its earlier calls have been rolled back. The sequence
 * number starts at 0 again, so the client's node notices that. */
void cake__dialog_open(cake__runner_t *runner)
{
    runner->shard_state.dialog.sequence = 0;
    (void)cake__dialog_send(runner, CAKE__PIECE_COMPLETE, cake__slice(NULL, 0));
}
