/* Tests of changed bytes that both disk backends share. The including file defines open_dir and file_name. */
#ifndef CAKE_DISK_CHECKSUM_TEST_H
#define CAKE_DISK_CHECKSUM_TEST_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <cmocka.h>

#include "base/bytes.h"
#include "disk/dir_test.h"
#include "storage/checksum.h"
#include "storage/storage.h"

#define ROWS       240u
#define METAS      12u
#define VALUE_MAX  9000u
#define FILE_MAX   (4u << 20)
#define TRIALS     200u /* CAKE_TEST_TRIALS overrides this number, and CAKE_TEST_SEED the first seed. */
#define MARKED_ROW 4u

static int open_dir(const char *dir, bool omits_checksums, cake_storage_t **storage);
static const char *file_name(void);

static const cake_log_t test_log = {cake__test_log, NULL, CAKE_LOG_WARN};
static const char *const keyspaces[] = {"accounts", "orders"};

typedef struct {
    cake_write_t write;
    char key[CAKE_KEY_MAX + 1];
    char value[VALUE_MAX];
} sample_t;

/* The samples have keys of all three lengths, tombstones, and values with and without overflow pages. */
static inline const cake_write_t *make_sample(sample_t *sample, unsigned number)
{
    const int key_len = number % 40 == 1 ? 509 : number % 3 == 0 ? 40 : 8;
    const size_t value_len = number % 50 == 2 ? VALUE_MAX : 20 + number % 60;
    (void)snprintf(sample->key, sizeof sample->key, "k:%0*u", key_len - 2, number);
    memset(sample->value, 'a' + (int)(number % 26), value_len);
    (void)snprintf(sample->value, value_len, "balance of %u", number);
    sample->write = (cake_write_t){.kind = number % 10 == 7 ? CAKE_WRITE_TOMBSTONE : CAKE_WRITE_PUT,
                                   .keyspace = cake__slice_str(keyspaces[number % 2]),
                                   .key = cake__slice_str(sample->key),
                                   .value = cake__slice(sample->value, number % 10 == 7 ? 0 : value_len),
                                   .hlc = cake__mix64(number) >> 8,
                                   .dot = {cake__mix64(number % 3 + 1), number + 1}};
    if (!cake_id_of_key(sample->write.key, &sample->write.id)) {
        cake__store_le(sample->write.id.bytes, cake__mix64(number + 1), 8);
        cake__store_le(sample->write.id.bytes + 8, UINT64_MAX, 8);
    }
    return &sample->write;
}

static inline int write_samples(cake_storage_t *storage, unsigned first, unsigned count)
{
    static sample_t samples[ROWS];
    cake_write_t writes[ROWS];
    for (unsigned i = 0; i < count; i++)
        writes[i] = *make_sample(&samples[i], first + i);
    char name[16];
    (void)snprintf(name, sizeof name, "meta/%02u", first / (ROWS / METAS));
    const cake_meta_write_t meta = {cake__slice_str(name), cake__slice_str(name)};
    return storage->ops->write(storage, &(cake_batch_t){0, writes, count, &meta, 1});
}

static inline void fill_dir(const char *dir, bool omits_checksums)
{
    cake_storage_t *storage = NULL;
    assert_int_equal(open_dir(dir, omits_checksums, &storage), 0);
    for (unsigned first = 0; first < ROWS; first += ROWS / METAS)
        assert_int_equal(write_samples(storage, first, ROWS / METAS), 0);
    cake_storage_close(storage);
}

/* ---- Reads, which fail the test if they succeed with a wrong result ---------------------------------------------- */

typedef struct {
    bool has_values;
    unsigned count;
} reading_t;

static inline int expect_row(void *arg, const cake_row_t *row)
{
    static sample_t sample;
    reading_t *reading = arg;
    assert_in_range(row->dot.seq, 1, ROWS);
    const cake_write_t *write = make_sample(&sample, (unsigned)row->dot.seq - 1);
    assert_true(cake__slice_equal(row->key, write->key) && memcmp(&row->id, &write->id, sizeof row->id) == 0);
    assert_true(row->hlc == write->hlc && row->dot.actor == write->dot.actor);
    assert_int_equal(row->is_tombstone, write->kind == CAKE_WRITE_TOMBSTONE);
    assert_true(!reading->has_values || cake__slice_equal(row->value, write->value));
    reading->count++;
    return 0;
}

static inline int expect_meta(void *count, cake_slice_t name, cake_slice_t value)
{
    assert_true(cake__slice_equal(name, value));
    ++*(unsigned *)count;
    return 0;
}

typedef struct {
    char names[CAKE_COUNT_OF(keyspaces)][CAKE_KEYSPACE_NAME_MAX + 1];
    size_t count;
} names_t;

static inline int note_name(void *arg, const char *name)
{
    names_t *names = arg;
    assert_true(names->count < CAKE_COUNT_OF(names->names));
    (void)snprintf(names->names[names->count++], sizeof names->names[0], "%s", name);
    return 0;
}

/* A store runs these reads when it starts. */
static inline int load(cake_storage_t *storage)
{
    reading_t rows = {0};
    unsigned metas = 0;
    names_t names = {0};
    int err = storage->ops->metas(storage, 0, cake__slice_str("meta/"), expect_meta, &metas);
    err = err != 0 ? err : storage->ops->keyspaces(storage, note_name, &names);
    for (size_t i = 0; err == 0 && i < names.count; i++)
        err = storage->ops->metadata(storage, cake__slice_str(names.names[i]), expect_row, &rows);
    assert_true(err != 0 || (rows.count == ROWS && metas == METAS));
    return err;
}

static inline int read_sample(cake_storage_t *storage, unsigned number)
{
    static sample_t sample;
    const cake_write_t *write = make_sample(&sample, number);
    reading_t fetched = {.has_values = true};
    cake_doc_t *doc = NULL;
    const int err = storage->ops->get(storage, write->keyspace, write->key, &doc);
    assert_true(err == CAKE_ECORRUPT || err == (write->kind == CAKE_WRITE_PUT ? 0 : CAKE_ENOTFOUND));
    assert_true(err != 0 || cake__slice_equal(cake_doc_value(doc), write->value));
    cake_doc_free(doc);
    const int fetch_err = storage->ops->fetch(storage, write->keyspace, &write->id, 1, expect_row, &fetched);
    assert_true(fetch_err == CAKE_ECORRUPT || (fetch_err == 0 && fetched.count == 1));
    return err == CAKE_ECORRUPT ? err : fetch_err;
}

/* Returns how many reads have failed. */
static inline unsigned read_all(cake_storage_t *storage)
{
    unsigned failures = 0;
    for (unsigned number = 0; number < ROWS; number++)
        failures += read_sample(storage, number) != 0;
    reading_t scanned = {.has_values = true};
    int err = 0;
    for (size_t i = 0; err == 0 && i < CAKE_COUNT_OF(keyspaces); i++)
        err = storage->ops->scan(storage, cake__slice_str(keyspaces[i]), &(cake_scan_t){0}, expect_row, &scanned);
    assert_true(err == CAKE_ECORRUPT || (err == 0 && scanned.count == ROWS - ROWS / 10));
    return failures + (err != 0);
}

/* ---- Files ------------------------------------------------------------------------------------------------------- */

typedef struct {
    char path[CAKE__PATH_MAX];
    size_t size;
    uint8_t bytes[FILE_MAX];
} image_t;

static inline image_t *read_image(const char *dir)
{
    static image_t image;
    assert_int_equal(cake__path_join(image.path, dir, file_name()), 0);
    FILE *file = fopen(image.path, "rb");
    assert_non_null(file);
    image.size = fread(image.bytes, 1, sizeof image.bytes, file);
    assert_in_range(image.size, 1, sizeof image.bytes - 1);
    assert_int_equal(fclose(file), 0);
    return &image;
}

static inline void write_image(const image_t *image)
{
    static const char *const endings[] = {"", "-wal", "-shm", "-commits", "-lock"};
    for (size_t i = 0; i < CAKE_COUNT_OF(endings); i++) {
        char path[CAKE__PATH_MAX + 16];
        (void)snprintf(path, sizeof path, "%s%s", image->path, endings[i]);
        (void)unlink(path);
    }
    FILE *file = fopen(image->path, "wb");
    assert_non_null(file);
    assert_int_equal(fwrite(image->bytes, 1, image->size, file), image->size);
    assert_int_equal(fclose(file), 0);
}

/* Free pages may have older copies of the text. */
static inline void change_text(const char *dir, const char *text)
{
    image_t *image = read_image(dir);
    unsigned count = 0;
    for (uint8_t *at; (at = memmem(image->bytes, image->size, text, strlen(text) + 1)) != NULL; count++)
        at[0] ^= 1;
    assert_true(count > 0);
    write_image(image);
}

/* ---- Tests ------------------------------------------------------------------------------------------------------- */

static inline void note_damage(void *noted, cake_slice_t keyspace, const cake_row_t *row)
{
    assert_true(cake__slice_equal(keyspace, cake__slice_str(keyspaces[MARKED_ROW % 2])));
    *(cake_id_t *)noted = row->id;
}

static inline void a_changed_value_is_reported_and_neither_read_nor_copied(void **state)
{
    static sample_t sample;
    cake__test_dir_t dir;
    cake_storage_t *storage = NULL;
    cake_id_t noted = {{0}};
    const cake__damage_listener_t listener = {note_damage, &noted};
    char copy[CAKE__PATH_MAX], report[256];
    cake__test_dir_make(&dir);
    fill_dir(dir.path, false);
    change_text(dir.path, "balance of 4");
    assert_int_equal(open_dir(dir.path, true, &storage), 0); /* This opening must not hide the damage. */
    cake_storage_close(storage);
    assert_int_equal(open_dir(dir.path, false, &storage), 0);
    assert_int_equal(load(storage), 0);
    assert_int_equal(cake__storage_listen(storage, &listener), 0);
    assert_int_equal(read_all(storage), 2);
    assert_memory_equal(&noted, &make_sample(&sample, MARKED_ROW)->id, sizeof noted);
    assert_int_equal(storage->ops->check(storage, report, sizeof report), CAKE_ECORRUPT);
    assert_non_null(strstr(report, "checksum"));
    assert_int_equal(cake__path_join(copy, dir.parent, "copy"), 0);
    assert_int_equal(storage->ops->backup(storage, copy), CAKE_ECORRUPT);
    assert_false(cake__path_exists(copy));
    assert_int_equal(write_samples(storage, MARKED_ROW, 1), 0);
    assert_int_equal(read_all(storage), 0);
    assert_int_equal(storage->ops->backup(storage, copy), 0);
    cake_storage_close(storage);
    cake__test_dir_remove(&dir);
}

static inline void rows_keep_their_values_when_checksums_are_turned_on_and_off(void **state)
{
    cake__test_dir_t dir;
    char report[256];
    cake__test_dir_make(&dir);
    fill_dir(dir.path, true);
    for (unsigned round = 0; round < 4; round++) {
        cake_storage_t *storage = NULL;
        assert_int_equal(open_dir(dir.path, round % 2 == 1, &storage), 0);
        assert_int_equal(write_samples(storage, round * ROWS / 8, ROWS / 2), 0);
        assert_int_equal(load(storage), 0);
        assert_int_equal(read_all(storage), 0);
        assert_int_equal(storage->ops->check(storage, report, sizeof report), 0);
        cake_storage_close(storage);
    }
    cake__test_dir_remove(&dir);
}

/* Most bytes of a file are zeros or belong to long values, so a trial prefers a byte that differs from its neighbor. */
static inline size_t draw_offset(const image_t *image, uint64_t seed)
{
    size_t at = 1;
    for (unsigned tries = 0; tries < 256 && (tries == 0 || image->bytes[at] == image->bytes[at - 1]); tries++)
        at = 1 + cake__mix64(seed * 256 + tries) % (image->size - 1);
    return at;
}

/* The writes reuse free pages, which a damaged free list could share with other rows. Returns whether a call failed. */
static inline bool use_damaged_dir(const char *dir)
{
    cake_storage_t *storage = NULL;
    int err = open_dir(dir, false, &storage);
    if (err == 0)
        err = load(storage);
    unsigned failures = err == 0 ? read_all(storage) : 1;
    for (unsigned first = 0; failures == 0 && first < ROWS; first += ROWS / 2)
        failures += write_samples(storage, first, ROWS / 8) != 0;
    failures += failures == 0 ? read_all(storage) : 0;
    cake_storage_close(storage);
    return failures > 0;
}

static inline uint64_t number_from_environment(const char *name, uint64_t otherwise)
{
    return getenv(name) != NULL ? strtoull(getenv(name), NULL, 10) : otherwise;
}

static inline void no_changed_byte_leads_to_a_wrong_result(void **state)
{
    const uint64_t first = number_from_environment("CAKE_TEST_SEED", 1);
    const uint64_t trials = number_from_environment("CAKE_TEST_TRIALS", TRIALS);
    cake__test_dir_t dir;
    uint64_t detected = 0;
    cake__test_dir_make(&dir);
    fill_dir(dir.path, false);
    image_t *image = read_image(dir.path);
    for (uint64_t seed = first; seed < first + trials; seed++) {
        const size_t at = draw_offset(image, seed);
        const uint64_t drawn = cake__mix64(~seed);
        const uint8_t change = (uint8_t)(seed % 2 == 0 ? 1u << drawn % 8 : 1 + drawn % 255);
        if (getenv("CAKE_TEST_LOG") != NULL)
            print_error("seed %llu changes byte %zu by %#x\n", (unsigned long long)seed, at, change);
        image->bytes[at] ^= change;
        write_image(image);
        image->bytes[at] ^= change;
        detected += use_damaged_dir(dir.path);
    }
    print_message("%llu of %llu changes were detected, and the others had no effect\n", (unsigned long long)detected,
                  (unsigned long long)trials);
    assert_true(detected >= trials / 8);
    cake__test_dir_remove(&dir);
}

#define CHECKSUM_TESTS                                                                                                 \
    cmocka_unit_test(a_changed_value_is_reported_and_neither_read_nor_copied),                                         \
        cmocka_unit_test(rows_keep_their_values_when_checksums_are_turned_on_and_off),                                 \
        cmocka_unit_test(no_changed_byte_leads_to_a_wrong_result)

#endif
