/* These tests flip bits, and truncate, delete and swap files. The backend must report the damage or have all rows.
 *
 * ctest: no-tsan: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "segments/files_test.h"

#define BATCHES   14u
#define FILES_MAX 16u

/* The first two files are the position and the marker. The others are the segments. */
typedef struct {
    cake__test_dir_t dir;
    crash_model_t model;
    size_t count;
    char paths[FILES_MAX][CAKE__PATH_MAX];
    cake__buf_t contents[FILES_MAX];
    uint64_t ends[FILES_MAX];
    uint64_t last_frames[2]; /* The last two frames start at these offsets of the last segment. */
} sample_t;

static void write_file(const char *path, const void *bytes, size_t len)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, CAKE__FILE_MODE);
    assert_int_equal(pwrite(fd, bytes, len, 0), len);
    assert_int_equal(ftruncate(fd, (off_t)len), 0);
    close(fd);
}

static void restore(const sample_t *sample)
{
    for (size_t i = 0; i < sample->count; i++)
        write_file(sample->paths[i], sample->contents[i].data, sample->contents[i].len);
}

static int set_up(void **state)
{
    sample_t *sample = calloc(1, sizeof *sample);
    cake_storage_t *storage;
    cake__test_dir_make(&sample->dir);
    crash_model_init(&sample->model);
    assert_int_equal(open_small(sample->dir.path, &storage), 0);
    cake__segments_t *segments = cake__segments_of(storage);
    while (sample->model.last < BATCHES) {
        if (sample->model.last == BATCHES - 2)
            segments->settings.segment_bytes = UINT32_MAX;
        sample->last_frames[0] = sample->last_frames[1];
        sample->last_frames[1] = segments->last->end;
        assert_int_equal(crash_write(storage, sample->model.last + 1, &sample->model), 0);
    }
    assert_int_equal(cake__path_join(sample->paths[sample->count++], sample->dir.path, CAKE__SEGMENTS_POSITION), 0);
    assert_int_equal(cake__path_join(sample->paths[sample->count++], sample->dir.path, CAKE__SEGMENTS_MARKER), 0);
    for (const cake__segment_file_t *file = segments->first; file != NULL; file = file->next) {
        sample->ends[sample->count] = file->end;
        cake__segments_path(sample->dir.path, file->number, sample->paths[sample->count++]);
    }
    cake_storage_close(storage);
    assert_in_range(sample->count, 5, FILES_MAX);
    for (size_t i = 0; i < sample->count; i++) {
        sample->contents[i].alloc = &cake__libc_alloc;
        read_whole_file(sample->paths[i], &sample->contents[i]);
        sample->ends[i] = i < 2 ? sample->contents[i].len : sample->ends[i];
    }
    *state = sample;
    return 0;
}

static int tear_down(void **state)
{
    sample_t *sample = *state;
    for (size_t i = 0; i < sample->count; i++)
        cake__buf_free(&sample->contents[i]);
    cake__test_dir_remove(&sample->dir);
    free(sample);
    return 0;
}

static void flip(const sample_t *sample, size_t file, uint64_t offset)
{
    const cake__buf_t *content = &sample->contents[file];
    content->data[offset] ^= (uint8_t)(1u << offset % 8);
    write_file(sample->paths[file], content->data, content->len);
    content->data[offset] ^= (uint8_t)(1u << offset % 8);
}

/* Returns whether the damage was noticed. A damaged marker looks like the file of another backend. */
static bool is_noticed(const sample_t *sample)
{
    cake_storage_t *storage;
    char report[256];
    int err = open_small(sample->dir.path, &storage);
    if (err == 0) {
        err = storage->ops->check(storage, report, sizeof report);
        assert_int_equal(crash_read_all(storage), err);
    }
    if (err == 0) {
        assert_int_equal(crash_last(storage), BATCHES);
        crash_compare(storage, &sample->model);
    }
    cake_storage_close(storage);
    assert_true(err == 0 || err == CAKE_ECORRUPT || err == CAKE_ECONFLICT);
    restore(sample);
    return err != 0;
}

static void no_flipped_bit_changes_the_data(void **state)
{
    const sample_t *sample = *state;
    const uint64_t step = getenv("CAKE_TEST_CUTS") != NULL ? 1 : 3 * CAKE_TEST_PART + 4;
    unsigned tried = 0, noticed = 0;
    for (size_t file = 0; file < sample->count; file++) {
        for (uint64_t offset = file; offset < sample->ends[file]; offset += step, tried++) {
            flip(sample, file, offset);
            noticed += is_noticed(sample);
        }
    }
    print_message("%u of %u flipped bits were noticed, and the others were harmless\n", noticed, tried);
    assert_true(noticed > tried / 2);
}

static int read_mark(void *is_copy, cake_slice_t name, cake_slice_t value)
{
    *(bool *)is_copy = cake__slice_equal(value, cake__slice_str(CAKE_JOINED_IN_COPY));
    return 0;
}

static void a_damaged_frame_is_discarded_on_request_and_leaves_a_copy(void **state)
{
    const sample_t *sample = *state;
    const cake__segments_settings_t settings = {.given = {.log = &test_log, .discards_damaged_batches = true},
                                                .segment_bytes = SMALL_SEGMENT_BYTES,
                                                .has_no_thread = true};
    const size_t last = sample->count - 1;
    const struct {
        size_t file;
        uint64_t offset;
    } frames[] = {{2, CAKE__SEGMENTS_HEADER_BYTES}, {last, sample->last_frames[0]}, {last, sample->last_frames[1]}};
    char added[CAKE__PATH_MAX];
    for (size_t i = 0; i < CAKE_COUNT_OF(frames) * 8; i++) {
        cake_storage_t *storage;
        bool is_copy = false;
        flip(sample, frames[i / 8].file, frames[i / 8].offset + i % 8 * 4);
        assert_int_equal(cake__segments_open(sample->dir.path, &settings, &storage), 0);
        assert_non_null(strstr(cake__test_said, "discarded"));
        cake__segments_path(sample->dir.path, cake__segments_of(storage)->last->number, added);
        cake_storage_close(storage);

        assert_int_equal(open_small(sample->dir.path, &storage), 0);
        assert_int_equal(storage->ops->metas(storage, 0, cake__slice_str(CAKE_JOINED_META), read_mark, &is_copy), 0);
        assert_true(is_copy);
        assert_int_equal(crash_read_all(storage), 0);
        assert_int_equal(crash_last(storage), BATCHES - (i / 8 == 2));
        cake_storage_close(storage);
        assert_int_equal(unlink(added), 0);
        restore(sample);
    }
}

static void truncated_and_missing_segments_are_damage(void **state)
{
    const sample_t *sample = *state;
    for (size_t file = 2; file < sample->count; file++) {
        for (uint64_t len = 0; len < sample->ends[file]; len += len < 60 ? 4 : 41 * CAKE_TEST_PART) {
            assert_int_equal(truncate(sample->paths[file], (off_t)len), 0);
            assert_true(is_noticed(sample));
        }
    }
    assert_int_equal(truncate(sample->paths[sample->count - 1], (off_t)sample->last_frames[1]), 0);
    assert_true(is_noticed(sample));
    for (size_t file = 0; file < sample->count; file++) {
        assert_int_equal(unlink(sample->paths[file]), 0);
        assert_true(is_noticed(sample));
        assert_non_null(strstr(cake__test_said, "is missing"));
    }
    for (size_t file = 2; file < sample->count; file++)
        assert_int_equal(unlink(sample->paths[file]), 0);
    assert_true(is_noticed(sample));
}

static void a_segment_is_valid_only_in_its_own_place(void **state)
{
    const sample_t *sample = *state;
    void *other;
    write_file(sample->paths[3], sample->contents[2].data, sample->contents[2].len);
    assert_true(is_noticed(sample));
    set_up(&other);
    write_file(sample->paths[3], ((sample_t *)other)->contents[3].data, ((sample_t *)other)->contents[3].len);
    assert_true(is_noticed(sample));
    tear_down(&other);
}

static void lose_position(const sample_t *sample)
{
    uint8_t bytes[CAKE__SEGMENTS_POSITION_BYTES];
    cake__segments_position_encode((cake__segments_position_t){1, CAKE__SEGMENTS_HEADER_BYTES}, bytes);
    write_file(sample->paths[0], bytes, sizeof bytes);
}

static void only_the_last_frame_can_be_torn(void **state)
{
    const sample_t *sample = *state;
    const size_t last = sample->count - 1;
    for (uint64_t offset = sample->last_frames[0]; offset < sample->ends[last]; offset += 3 * CAKE_TEST_PART + 4) {
        crash_model_t model;
        lose_position(sample);
        flip(sample, last, offset);
        if (offset < sample->last_frames[1]) {
            assert_true(is_noticed(sample));
            continue;
        }
        crash_model_init(&model);
        cake_storage_close(crash_reopen(open_small, sample->dir.path, &model, BATCHES - 1));
        assert_int_equal(model.last, BATCHES - 1);
        restore(sample);
    }
}

static void a_damaged_value_reaches_only_a_caller_that_verifies_it(void **state)
{
    sample_t *sample = *state;
    const cake_slice_t key = cake__slice_str("key"), value = cake__slice_str("a value to damage");
    cake__suite_t suite = {.keeps = true};
    char path[CAKE__PATH_MAX], copy[CAKE__PATH_MAX];
    cake_doc_t *doc;
    assert_int_equal(open_small(sample->dir.path, &suite.storage), 0);
    cake__segments_t *segments = cake__segments_of(suite.storage);
    assert_int_equal(cake__suite_commit_one(&suite, cake__suite_put("rows", key, value, 1)), 0);
    cake__segments_path(sample->dir.path, segments->last->number, path);
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    assert_int_equal(pwrite(fd, "!", 1, (off_t)segments->last->end - 1), 1);
    close(fd);
    assert_int_equal(cake__segments_roll(segments), 0);
    segments->reclaimer.purge_until = segments->last->number;
    while (cake__segments_purge(segments))
        continue;
    assert_false(cake__path_exists(path));
    assert_int_equal(cake__segments_get(suite.storage, cake__slice_str("rows"), key, &doc), CAKE_ECORRUPT);
    segments->settings.given.caller_verifies_values = true;
    assert_int_equal(cake__segments_get(suite.storage, cake__slice_str("rows"), key, &doc), 0);
    assert_string_equal(cake_doc_value(doc).data, "a value to damag!");
    cake_doc_free(doc);
    assert_int_equal(cake__path_join(copy, sample->dir.parent, "copy"), 0);
    assert_int_equal(cake__segments_backup(suite.storage, copy), CAKE_ECORRUPT);
    cake_storage_close(suite.storage);
}

static void a_later_format_is_refused(void **state)
{
    const sample_t *sample = *state;
    cake__segments_header_t header;
    cake_storage_t *storage;
    assert_true(cake__segments_header_decode(sample->contents[2].data, &header));
    header.version++;
    cake__segments_header_encode(&header, sample->contents[2].data);
    restore(sample);
    assert_int_equal(open_small(sample->dir.path, &storage), CAKE_EVERSION);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(no_flipped_bit_changes_the_data),
        TEST(a_damaged_frame_is_discarded_on_request_and_leaves_a_copy),
        TEST(truncated_and_missing_segments_are_damage),
        TEST(a_segment_is_valid_only_in_its_own_place),
        TEST(only_the_last_frame_can_be_torn),
        TEST(a_damaged_value_reaches_only_a_caller_that_verifies_it),
        TEST(a_later_format_is_refused),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
