/* Scans of a plan: the records of the storage, a page at a time, merged with those that are planned. No callback runs
 * while the storage is being read, so it may read, too. */
#include "resp/keys/db.h"
#include "resp/keys/planned.h"
#include "store/reading/read.h"

#define FIRST_PAGE 4u /* records; each next one has four times as many */
#define PAGE_MAX   256u
#define PAGE_BYTES (1u << 20)

typedef struct {
    cake__buf_t rows; /* each a cake__found_t, its key and its value */
    size_t at, count;
    size_t limit; /* of the last one that was read; 0: none was */
    bool is_last;
} page_t;

static int on_doc(void *arg, const cake_doc_t *doc)
{
    page_t *page = arg;
    const cake__found_t found = cake__found_stored(doc);
    cake__put_bytes(&page->rows, &found, sizeof found);
    cake__put_bytes(&page->rows, found.key.data, found.key.len);
    cake__put_bytes(&page->rows, found.value.data, found.value.len);
    page->count++;
    return page->rows.err != 0 ? page->rows.err : page->rows.len >= PAGE_BYTES ? CAKE_EBUSY : 0;
}

static void read_page(cake__plan_t *plan, const cake__range_t *range, cake_slice_t after, page_t *page)
{
    page->limit = (size_t)cake__min_u64(page->limit == 0 ? FIRST_PAGE : 4 * page->limit, PAGE_MAX);
    const cake_scan_t scan = {
        .prefix = range->prefix, .after = after, .limit = page->limit, .keys_only = range->keys_only};
    cake__buf_clear(&page->rows);
    page->at = page->count = 0;
    int err = cake__store_scan(plan->store, plan->db->keyspace, &scan, on_doc, page);
    bool is_full = page->rows.err == 0 && page->rows.len >= PAGE_BYTES;
    cake__plan_fail(plan, is_full && err == CAKE_EBUSY ? 0 : err);
    page->is_last = !is_full && page->count < page->limit;
}

/* The first record of the storage behind `after`. False: there is none. */
static bool stored_after(cake__plan_t *plan, const cake__range_t *range, cake_slice_t after, page_t *page,
                         cake__found_t *out)
{
    for (size_t skipped = 0; plan->err == 0; skipped++) {
        if (page->at == page->rows.len && page->is_last)
            return false;
        if (page->at == page->rows.len) {
            page->limit = skipped > FIRST_PAGE ? FIRST_PAGE : page->limit; /* who leaps does not need long ones */
            read_page(plan, range, after, page);
            continue;
        }
        memcpy(out, page->rows.data + page->at, sizeof *out);
        out->key.data = page->rows.data + page->at + sizeof *out;
        out->value.data = (const uint8_t *)out->key.data + out->key.len;
        if (cake__slice_compare(out->key, after) > 0)
            return true;
        page->at += sizeof *out + out->key.len + out->value.len;
    }
    return false;
}

void cake__plan_scan(cake__plan_t *plan, const cake__range_t *range, cake__cursor_t *cursor, cake__found_fn fn,
                     void *arg)
{
    cake__cursor_t own;
    page_t page = {.is_last = range->only_planned};
    cake__buf_init(&page.rows, plan->alloc);
    if (cursor == NULL) {
        own.is_over = false;
        own.len = 0;
        cursor = &own;
    }
    for (size_t seen = 0; !cursor->is_over && (range->most == 0 || seen < range->most); seen++) {
        const cake_slice_t after = cake__slice(cursor->after, cursor->len);
        cake__found_t found;
        bool is_stored = stored_after(plan, range, after, &page, &found);
        const cake__planned_t *planned = cake__planned_after(plan, range->prefix, after);
        if (plan->err != 0)
            break;
        cursor->is_over = !is_stored && planned == NULL;
        if (cursor->is_over)
            break;
        bool is_planned = planned != NULL && (!is_stored || cake__slice_compare(planned->place.name, found.key) <= 0);
        if (is_planned)
            found = cake__found_planned(planned);
        memcpy(cursor->after, found.key.data, found.key.len);
        cursor->len = found.key.len;
        if (!(is_planned && planned->is_delete) && !fn(arg, &found))
            break;
    }
    cake__buf_free(&page.rows);
}
