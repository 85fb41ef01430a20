/* Each history of a document is played in two keyspaces, and one of them is damaged on node 2. After verify both have
 * to read alike, on every node. */
#include "store/cluster_test.h"
#include "store/documents/clearing.h"
#include "store/documents/wipe.h"
#include "store/store.h"

#define FAR_MS   36000000u
#define NEAR_MS  95000u /* comes after verify */
#define SHORT_MS 8000u  /* comes before the damage */

/* Keys have six bytes. The last zero of a wipe is the end of its string. */
static const char keys[][8] = {"plain", "\xffm1\0\0a", "\xffs1\0\0a"},
                  wipes[][6] = {"\xffwm2\0", "\xffwm1\0", "\xffws1\0"};
enum { PLAIN, MEMBER, SHARE, KINDS };

/* p: put, e: extension; P, E: with a far deadline; n, N: near; s, S: short; d: delete, w: wipe, D: drop */
static const char *const olders[] = {"", "p", "P", "s", "pE", "se"};
static const char *const newests[] = {"p", "P", "n", "s", "e", "E", "N", "S", "d", "w", "D", "wp", "Dp", "Ew", "pw"};
#define CASES (KINDS * CAKE_COUNT_OF(olders) * CAKE_COUNT_OF(newests))

typedef struct {
    bool is_old_back;    /* or the row is lost */
    bool loses_takers;   /* the rows of the wipe and of the drop, too */
    bool are_dropped;    /* tombstones */
    int from;            /* who verifies */
    const char *outside; /* what node 3 does while it is cut off; NULL: it is not */
    bool stays_up;       /* node 2 */
} setting_t;

typedef struct {
    int kind;
    const char *older, *newest;
    char keyspaces[2][16]; /* the first is damaged */
    cake_write_t old;
    uint8_t old_value[128];
} case_t;

static cake_slice_t key_of(const case_t *c)
{
    return cake__slice(keys[c->kind], 6);
}

static void act(cake_store_t *store, const char *keyspace, int kind, char what, uint8_t mark)
{
    const uint8_t value[1 + sizeof(cake_hlc_t)] = {mark, 1}; /* as a share that began before any wipe */
    cake_edit_t edit = {.key = cake_key_bytes(keys[kind], 6), .value = value, .len = sizeof value};
    int err;
    edit.ttl_ms = strchr("PE", what) ? FAR_MS : strchr("nN", what) ? NEAR_MS : strchr("sS", what) ? SHORT_MS : 0;
    if (what == 'w')
        edit = (cake_edit_t){.key = cake_key_bytes(wipes[kind], sizeof wipes[kind]),
                             .value = CAKE__WIPE_VALUE,
                             .len = strlen(CAKE__WIPE_VALUE),
                             .ttl_ms = 1};
    if (what == 'D')
        err = cake_store_drop(store, keyspace, NULL, NULL);
    else if (what == 'd')
        err = cake_store_del(store, keyspace, edit.key, CAKE_NONE);
    else if (strchr("eENS", what))
        err = cake_store_expire(store, keyspace, edit.key, edit.ttl_ms, NULL, NULL);
    else
        err = cake_store_write(store, keyspace, &edit, 1, NULL, NULL);
    assert_true(err == 0 || err == CAKE_ENOTFOUND);
}

static void play(cluster_t *cluster, int id, const case_t *c, const char *acts, uint8_t mark)
{
    for (; *acts != 0; acts++) {
        for (int i = 0; i < 2; i++)
            act(cluster->members[id].store, c->keyspaces[i], c->kind, *acts, mark);
    }
}

static int keep_row(void *arg, const cake_row_t *row)
{
    case_t *c = arg;
    assert_in_range(row->value.len, 1, sizeof c->old_value);
    memcpy(c->old_value, row->value.data, row->value.len);
    c->old.kind = CAKE_WRITE_PUT;
    c->old.value = cake__slice(c->old_value, row->value.len);
    c->old.hlc = row->hlc;
    c->old.dot = row->dot;
    return 0;
}

static void note_old_row(cake_storage_t *storage, case_t *c)
{
    c->old = (cake_write_t){.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(c->keyspaces[0]), .key = key_of(c)};
    assert_int_equal(cake__key_id(c->old.key, &c->old.id), 0);
    assert_int_equal(storage->ops->fetch(storage, c->old.keyspace, &c->old.id, 1, keep_row, c), 0);
}

static void damage(cake_storage_t *storage, const case_t *c, const setting_t *setting)
{
    const cake_slice_t lost[] = {key_of(c), cake__slice(wipes[c->kind], sizeof wipes[0]), cake__clearing_key()};
    cake_write_t writes[CAKE_COUNT_OF(lost)];
    for (size_t i = 0; i < CAKE_COUNT_OF(lost); i++) {
        writes[i] = (cake_write_t){.kind = CAKE_WRITE_ERASE, .keyspace = c->old.keyspace};
        assert_int_equal(cake__key_id(lost[i], &writes[i].id), 0);
    }
    if (setting->is_old_back)
        writes[0] = c->old;
    const cake_batch_t batch = {.writes = writes, .write_count = setting->loses_takers ? CAKE_COUNT_OF(lost) : 1};
    assert_int_equal(storage->ops->write(storage, &batch), 0);
}

typedef struct {
    int mark; /* 0: there is none */
    uint64_t expires_ms;
} read_t;

static read_t read_one(cake_store_t *store, const case_t *c, int side)
{
    cake_doc_t *doc = NULL;
    int err = cake_store_get(store, c->keyspaces[side], cake_key_bytes(keys[c->kind], 6), &doc);
    if (err == CAKE_ENOTFOUND)
        return (read_t){0};
    assert_int_equal(err, 0);
    const read_t read = {*(const uint8_t *)cake_doc_value(doc).data, cake_doc_expires(doc)};
    cake_doc_free(doc);
    return read;
}

/* The old row is all that is left of the document. */
static bool can_nobody_tell(const case_t *c, const setting_t *setting)
{
    bool has_ended = strpbrk(c->newest, "sSd") != NULL || (strchr(c->newest, 'w') != NULL && c->kind != PLAIN);
    return setting->is_old_back && setting->are_dropped && !setting->stays_up && has_ended;
}

static int count_unlike(cluster_t *cluster, const case_t *cases, const setting_t *setting, const char *when)
{
    int count = 0;
    for (const case_t *c = cases; c < cases + CASES; c++) {
        for (int id = 1; id <= cluster->count && !can_nobody_tell(c, setting); id++) {
            const read_t is = read_one(cluster->members[id].store, c, 0);
            const read_t due = read_one(cluster->members[id].store, c, 1);
            if (is.mark == due.mark && is.expires_ms <= due.expires_ms && due.expires_ms - is.expires_ms < 1000)
                continue;
            print_message(
                "back %d takers %d dropped %d from %d outside %s, %s: kind %d '%s' '%s' on %d: %d%s, not %d%s\n",
                setting->is_old_back, setting->loses_takers, setting->are_dropped, setting->from,
                setting->outside != NULL ? setting->outside : "-", when, c->kind, c->older, c->newest, id, is.mark,
                is.expires_ms != 0 ? " ends" : "", due.mark, due.expires_ms != 0 ? " ends" : "");
            count++;
            break;
        }
    }
    return count;
}

static void write_histories(cluster_t *cluster, case_t *cases)
{
    for (size_t i = 0; i < CASES; i++) {
        cases[i] = (case_t){.kind = (int)(i % KINDS),
                            .older = olders[i / KINDS % CAKE_COUNT_OF(olders)],
                            .newest = newests[i / KINDS / CAKE_COUNT_OF(olders)]};
        for (int side = 0; side < 2; side++)
            snprintf(cases[i].keyspaces[side], sizeof cases[i].keyspaces[side], "k%zu-%d", i, side);
        play(cluster, 1, &cases[i], cases[i].older, 1);
    }
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
    for (case_t *c = cases; c < cases + CASES; c++) {
        note_old_row(cluster->members[2].storage, c);
        play(cluster, 1, c, c->newest, 2);
        for (int side = 0; side < 2; side++) /* it raises H once it is dropped */
            assert_int_equal(cake_store_del(cluster->members[1].store, c->keyspaces[side], cake_key_u64(1), CAKE_NONE),
                             0);
    }
    cake__world_run_for(cluster->world, 40 * SECOND_NS);
}

static int run(const setting_t *setting)
{
    static case_t cases[CASES];
    cluster_t cluster = {.options.tombstone_min_age_ms = setting->are_dropped ? 0 : FAR_MS};
    cake_verify_report_t report;
    cluster_open(&cluster, 3, 351, NULL);
    write_histories(&cluster, cases);
    cluster_cut_off(&cluster, 3, setting->outside != NULL);
    if (!setting->stays_up)
        cluster_crash(&cluster, 2);
    for (const case_t *c = cases; c < cases + CASES; c++) {
        play(&cluster, 3, c, setting->outside != NULL ? setting->outside : "", 3);
        damage(cluster.members[2].storage, c, setting);
    }
    if (!setting->stays_up)
        cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(cake_store_verify(cluster.members[setting->from].store, NULL, &report), 0);
    assert_int_equal(report.not_compared, 0);
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    int count = count_unlike(&cluster, cases, setting, "after verify");
    for (int id = 1; id <= cluster.count; id++) {
        cluster_crash(&cluster, id);
        cluster_start(&cluster, id);
    }
    cake__world_run_for(cluster.world, 70 * SECOND_NS);
    count += count_unlike(&cluster, cases, setting, "after a start");
    cluster_close(&cluster);
    return count;
}

static void damage_before_a_start(void **state)
{
    (void)state;
    for (int i = 0; i < 16; i += CAKE_TEST_PART) {
        const setting_t setting = {(i & 1) != 0, (i & 2) != 0, (i & 4) != 0, .from = 1 + i / 8};
        assert_int_equal(run(&setting), 0);
    }
}

static void damage_while_the_node_runs(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i += CAKE_TEST_PART) {
        const setting_t setting = {.is_old_back = i < 2, .are_dropped = i % 2 != 0, .from = 2, .stays_up = true};
        assert_int_equal(run(&setting), 0);
    }
}

static void damage_while_another_is_away_and_writes(void **state)
{
    (void)state;
    static const char *const acts[] = {"E", "S", "e", "d", "w"};
    for (size_t i = 0; i < CAKE_COUNT_OF(acts); i += CAKE_TEST_PART) {
        const setting_t setting = {.is_old_back = i % 2 != 0, .from = 1 + (int)i % 2, .outside = acts[i]};
        assert_int_equal(run(&setting), 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(damage_before_a_start),
        cmocka_unit_test(damage_while_the_node_runs),
        cmocka_unit_test(damage_while_another_is_away_and_writes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
