/* This target passes arbitrary bytes to the decoders of the consistent databases: effects, snapshots, items, and the
 * messages of shards. A dataset that has accepted the bytes must survive saving and loading, and a decoded message must
 * survive encoding. */
#include "resp/modes/consistent/control/traffic.h"
#include "resp/modes/consistent/leader/shard_state.h"
#include "resp/protocol/reply_reader.h"
#include "types/dataset/checksum.h"
#include "types/dataset/snapshot.h"

#define INPUT_MAX 4096u /* A few bytes of effects can copy a large key, so a long input could exhaust the memory. */

static int append_bytes(void *buf, const void *data, size_t len)
{
    cake__put_bytes(buf, data, len);
    return 0;
}

static int take_bytes(void *reader, void *data, size_t len)
{
    if (len > cake__reader_left(reader))
        return CAKE_EPARSE;
    if (len > 0)
        memcpy(data, cake__get_bytes(reader, len), len);
    return 0;
}

static int load_snapshot(cake__dataset_t *dataset, cake_slice_t bytes)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    return cake__dataset_load(dataset, bytes.len, take_bytes, &reader);
}

static void save_snapshot(cake__dataset_t *dataset, cake__buf_t *out)
{
    cake__dataset_view_t *view = cake__dataset_freeze(dataset);
    CAKE_ASSERT(cake__dataset_save(view, append_bytes, out) == 0);
    cake__dataset_release(view);
}

static void assert_equal_and_free(cake__buf_t *first, cake__buf_t *second)
{
    CAKE_ASSERT(first->len == second->len);
    CAKE_ASSERT(first->data == NULL || second->data == NULL || memcmp(first->data, second->data, first->len) == 0);
    cake__buf_free(first);
    cake__buf_free(second);
}

/* A short effect can pad a string to gigabytes, so the allocator has a limit while the dataset reads the input. */
static void *resize_within(void *max_bytes, void *block, size_t size)
{
    return size > *(const size_t *)max_bytes ? NULL : cake__libc_alloc.resize(NULL, block, size);
}

static void check_dataset(int (*fill)(cake__dataset_t *dataset, cake_slice_t bytes), cake_slice_t bytes)
{
    size_t max_bytes = 1u << 20;
    const cake_alloc_t alloc = {resize_within, &max_bytes};
    cake__dataset_t *dataset = cake__dataset_new(&alloc);
    const int err = fill(dataset, bytes);
    max_bytes = SIZE_MAX;
    if (err != 0)
        cake__dataset_roll_back(dataset);
    if (dataset->version != 0) {
        cake__dataset_t *copy = cake__dataset_new(&cake__libc_alloc);
        cake__buf_t first = {.alloc = &cake__libc_alloc}, second = first;
        save_snapshot(dataset, &first);
        CAKE_ASSERT(load_snapshot(copy, cake__buf_slice(&first)) == 0);
        CAKE_ASSERT(cake__dataset_checksum(copy) == cake__dataset_checksum(dataset));
        save_snapshot(copy, &second);
        assert_equal_and_free(&first, &second);
        cake__dataset_free(copy);
    }
    cake__dataset_free(dataset);
}

static void check_items(cake_slice_t bytes)
{
    cake__buf_t first = {.alloc = &cake__libc_alloc}, second = first;
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__item_t item;
    cake__item_result_t result;
    cake__dataset_status_t status;
    if (cake__item_decode(bytes, &item)) {
        cake__item_encode(&item, &first);
        CAKE_ASSERT(cake__item_decode(cake__buf_slice(&first), &item));
        cake__item_encode(&item, &second);
        assert_equal_and_free(&first, &second);
    }
    if (cake__item_result_decode(bytes, &result)) {
        cake__item_result_encode(&result, &first);
        CAKE_ASSERT(cake__item_result_decode(cake__buf_slice(&first), &result));
        cake__item_result_encode(&result, &second);
        assert_equal_and_free(&first, &second);
    }
    (void)cake__dataset_status_decode(bytes, &status);
    for (cake__key_read_t use; cake__key_read_decode(&reader, &use);)
        CAKE_ASSERT(use.db < CAKE_REDIS_DBS_MAX);
}

static void check_envelopes(cake_slice_t bytes)
{
    cake__buf_t first = {.alloc = &cake__libc_alloc}, second = first;
    cake__envelope_t envelope;
    cake__shard_verdict_t verdict;
    if (cake__envelope_decode(bytes, &envelope)) {
        cake__envelope_encode(&envelope, &first);
        cake__put_bytes(&second, bytes.data, bytes.len);
        assert_equal_and_free(&first, &second);
    }
    if (cake__shard_verdict_decode(bytes, &verdict)) {
        cake__shard_verdict_encode(&verdict, &first);
        cake__put_bytes(&second, bytes.data, bytes.len);
        assert_equal_and_free(&first, &second);
    }
    cake__host_report_t report;
    if (cake__host_report_decode(bytes, &report)) {
        cake__reader_t calls = cake__reader(report.calls.data, report.calls.len);
        for (cake__remote_call_t call; cake__remote_call_read(&calls, &call);)
            CAKE_ASSERT(call.key.len + call.args.len < call.bytes.len);
        cake__host_report_encode(&report, &first);
        cake__put_bytes(&second, bytes.data, bytes.len);
        assert_equal_and_free(&first, &second);
    }
    cake__dialog_request_t request;
    if (cake__dialog_request_decode(bytes, &request)) {
        cake__dialog_request_begin(&request, &first);
        cake__put_bytes(&first, request.piece.bytes.data, request.piece.bytes.len);
        cake__put_bytes(&second, bytes.data, bytes.len);
        assert_equal_and_free(&first, &second);
    }
    for (cake__reader_t replies = cake__reader(bytes.data, bytes.len); cake__reader_left(&replies) > 0;)
        CAKE_ASSERT(cake__reply_take(&replies).len > 0 || replies.err != 0);
}

static void check_plan(cake_slice_t bytes)
{
    cake__buf_t first = {.alloc = &cake__libc_alloc}, second = first;
    cake__shard_plan_t plan = {.alloc = &cake__libc_alloc};
    cake__bucket_maps_t maps = {.alloc = &cake__libc_alloc};
    cake__bucket_weights_t *weights[CAKE_REDIS_DBS_MAX] = {NULL};
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake__shard_report_decode(&reader, &(cake__shard_report_t){0});
    cake__traffic_t *traffic = NULL;
    cake__traffic_add(&traffic, &cake__libc_alloc, bytes);
    cake__traffic_free(&traffic);
    cake__weights_merge(weights, &cake__libc_alloc, bytes);
    (void)cake__bucket_maps_merge(&maps, bytes);
    if (cake__plan_decode(bytes, &plan) == 0) {
        cake__plan_encode(&plan, &first);
        CAKE_ASSERT(cake__plan_decode(cake__buf_slice(&first), &plan) == 0);
        cake__plan_encode(&plan, &second);
        assert_equal_and_free(&first, &second);
    }
    cake__weights_free(weights, &cake__libc_alloc);
    cake__bucket_maps_free(&maps);
    cake__plan_free(&plan);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const cake_slice_t bytes = cake__slice(data, (size_t)cake__min_u64(size, INPUT_MAX));
    check_dataset(cake__dataset_apply, bytes);
    check_dataset(load_snapshot, bytes);
    check_items(bytes);
    check_envelopes(bytes);
    check_plan(bytes);
    return 0;
}
