/* list.c lists the keys of registers, with the pages of rows that acceptors also provide for moving.c.
 *
 * Every chosen value is on a majority of the old acceptors, so the pages of any such majority have all registers. For
 * each name, the row with the highest ballot says whether the register is deleted. The pages can end at different
 * names, and the merged page ends at the first of those ends, because a majority has not reported the later names. */
#include "register/link.h"
#include "register/view.h"
#include "storage/storage.h"

typedef struct voter_page {
    struct register_listing *listing;
    cake__buf_t bytes;
    cake__reader_t rest;
    cake_slice_t name; /* This is the name of the current row. It is empty after the last row. */
    cake__paxos_row_t row;
    bool has_more; /* The acceptor has further rows after this page. */
} voter_page_t;

typedef struct register_listing {
    cake_registers_t *registers;
    char prefix[CAKE__NAME_MAX], after[CAKE__NAME_MAX]; /* Both are names, so they start with the keyspace. */
    size_t key_offset, prefix_len, after_len;
    voter_page_t pages[CAKE__VOTERS_MAX];
    cake__voters_t voters, answered;
    unsigned pending;
    cake_registers_page_fn fn; /* This is NULL after the call. Slow acceptors may still have to answer. */
    void *arg;
} register_listing_t;

/* A malformed row ends the page. */
static void page_advance(voter_page_t *page)
{
    page->name = cake__get_string(&page->rest, CAKE__NAME_MAX);
    const cake_slice_t row = cake__get_string(&page->rest, SIZE_MAX);
    if (page->rest.err != 0 || !cake__paxos_row_read(row, &page->row))
        page->name.len = 0;
}

/* Returns the page whose current row has the least name and, among those, the highest ballot, or NULL at the end. */
static const voter_page_t *listing_next_page(const register_listing_t *listing)
{
    const voter_page_t *best = NULL;
    for (const voter_page_t *page = listing->pages; page < listing->pages + CAKE__VOTERS_MAX; page++) {
        if (page->name.len == 0)
            continue;
        const int order = best == NULL ? -1 : cake__slice_compare(page->name, best->name);
        if (order < 0 || (order == 0 && cake__ballot_compare(page->row.ballot, best->row.ballot) > 0))
            best = page;
    }
    return best;
}

/* Moves all pages past a name. Returns false if that exhausts a page whose acceptor has more rows. */
static bool listing_skip(register_listing_t *listing, cake_slice_t name)
{
    bool may_continue = true;
    for (voter_page_t *page = listing->pages; page < listing->pages + CAKE__VOTERS_MAX; page++) {
        if (!cake__slice_equal(page->name, name))
            continue;
        page_advance(page);
        may_continue &= page->name.len > 0 || !page->has_more;
    }
    return may_continue;
}

static void listing_report(register_listing_t *listing)
{
    const cake_slice_t prefix = {listing->prefix, listing->prefix_len};
    cake__buf_t keys = {.alloc = listing->registers->alloc}; /* This buffer is an array of slices. */
    cake_slice_t next = {NULL, 0};
    const voter_page_t *page;
    while (next.len == 0 && (page = listing_next_page(listing)) != NULL && cake__slice_has_prefix(page->name, prefix)) {
        const cake_slice_t name = page->name;
        const cake_slice_t key = {(const char *)name.data + listing->key_offset, name.len - listing->key_offset};
        if (!page->row.is_deleted)
            cake__put_bytes(&keys, &key, sizeof key);
        if (!listing_skip(listing, name))
            next = key;
    }
    const size_t count = keys.err == 0 ? keys.len / sizeof(cake_slice_t) : 0;
    listing->fn(keys.err, (const void *)keys.data, count, next, listing->arg);
    cake__buf_free(&keys);
}

static void on_voter_page(void *arg, bool has_come, cake__reader_t *answers)
{
    voter_page_t *page = arg;
    register_listing_t *listing = page->listing;
    const cake__register_answer_t answer = cake__get_register_answer(answers);
    if (listing->fn != NULL && has_come && answer.verdict >= CAKE__SAYS_YES) {
        cake__put_bytes(&page->bytes, answer.row.data, answer.row.len);
        page->rest = cake__reader(page->bytes.data, page->bytes.len);
        page->has_more = answer.verdict == CAKE__SAYS_MORE;
        page_advance(page);
        listing->answered |= (cake__voters_t)(page->bytes.err == 0) << (page - listing->pages);
    }
    if (listing->fn != NULL && cake__is_majority(listing->answered, listing->voters)) {
        listing_report(listing);
        listing->fn = NULL;
    }
    if (--listing->pending > 0)
        return;
    const int err = listing->registers->is_stopping ? CAKE_ECLOSED : CAKE_ENOTENOUGHNODES;
    if (listing->fn != NULL)
        listing->fn(err, NULL, 0, cake__slice(NULL, 0), listing->arg);
    for (size_t i = 0; i < CAKE__VOTERS_MAX; i++)
        cake__buf_free(&listing->pages[i].bytes);
    cake__free(listing->registers->alloc, listing);
}

static int listing_start(void *arg)
{
    register_listing_t *listing = arg;
    cake_registers_t *registers = listing->registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const cake__register_item_t item = {.kind = CAKE__ITEM_LIST, .name = {listing->after, listing->after_len}};
    const cake__voters_t alive = cake__voters_alive(registers) & configuration->old;
    if (cake__registers_refusal(registers) != 0 || !cake__is_majority(alive, configuration->old))
        return CAKE_ENOTENOUGHNODES;
    listing->voters = configuration->old;
    for (unsigned i = 0; i < configuration->count; i++) {
        if ((alive >> i & 1) == 0)
            continue;
        const cake__voter_entry_t *voter_entry = &configuration->voters[i];
        cake__buf_t items = {.alloc = registers->alloc};
        cake__put_register_item(&items, &item);
        listing->pages[i] = (voter_page_t){.listing = listing, .bytes = {.alloc = registers->alloc}};
        listing->pending += cake__exchange(registers, voter_entry->node_id, voter_entry->storage, CAKE__WAY_WRITE,
                                           &items, on_voter_page, &listing->pages[i]) == 0;
    }
    return listing->pending > 0 ? 0 : CAKE_ENOMEM;
}

/* Cuts the key if the name would be too long. No register sorts between the cut name and the whole name. */
static size_t name_of(char name[CAKE__NAME_MAX], const char *keyspace, cake_slice_t key)
{
    const size_t offset = strlen(keyspace) + 1, len = (size_t)cake__min_u64(key.len, CAKE__NAME_MAX - offset);
    memcpy(name, keyspace, offset);
    if (len > 0)
        memcpy(name + offset, key.data, len);
    return offset + len;
}

/* A page starts after a name, but the prefix can be a key itself. So this finds the last name before the prefix. */
static void listing_start_at_prefix(register_listing_t *listing)
{
    const size_t last = listing->prefix_len - 1;
    memset(listing->after, 0xff, sizeof listing->after);
    memcpy(listing->after, listing->prefix, last);
    listing->after[last] = (char)((unsigned char)listing->prefix[last] - 1);
    listing->after_len = listing->prefix[last] == 0 ? last : sizeof listing->after;
}

int cake_registers_list_async(cake_registers_t *registers, const char *keyspace, cake_slice_t prefix,
                              cake_slice_t after, cake_registers_page_fn fn, void *arg)
{
    if (registers == NULL || keyspace == NULL || fn == NULL ||
        !cake__is_name(cake_slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX) ||
        prefix.len > CAKE_REGISTER_NAME_MAX - strlen(keyspace))
        return CAKE_EINVAL;
    register_listing_t *listing = cake__malloc(registers->alloc, sizeof *listing);
    if (listing == NULL)
        return CAKE_ENOMEM;
    *listing = (register_listing_t){.registers = registers, .key_offset = strlen(keyspace) + 1, .fn = fn, .arg = arg};
    listing->prefix_len = name_of(listing->prefix, keyspace, prefix);
    listing->after_len = name_of(listing->after, keyspace, after);
    if (cake__slice_compare(after, prefix) < 0)
        listing_start_at_prefix(listing);
    const int err = cake__registers_run(registers, listing_start, listing);
    if (err != 0)
        cake__free(registers->alloc, listing);
    return err;
}
