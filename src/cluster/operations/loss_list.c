/* loss_list.c implements loss_list.h. Each action has its own gossip key, with the latest listing for each node that a
 * request has named:
 *
 *     listing   time u64, node ID u16, token u32, string of losses u32...
 *
 * The time grows with each listing, even if clocks differ. The token 0 retires the earlier listings. A listing that
 * does not fit has only its token. */
#include "cluster/operations/loss_list.h"

#include "base/map.h"
#include "base/sort.h"

#include <inttypes.h>

#define LOSSES_BYTES_MAX 8192u /* All listings of a key together have at most this many bytes of losses. */
#define LISTINGS_MAX     64u

typedef struct {
    uint64_t time_ms;
    uint16_t node_id;
    uint32_t token;
    cake_slice_t losses;
} listing_t;

/* ---- The losses of this operation -------------------------------------------------------------------------------- */

void cake__loss_list_add(cake__operation_t *operation, cake__loss_kind_t kind, const char *name, uint32_t number)
{
    const uint64_t hash = cake__mix64(cake__hash_bytes(name, strlen(name)) ^ ((uint64_t)kind << 32 | number));
    const uint32_t loss = (uint32_t)hash;
    cake__put_bytes(&operation->losses, &loss, sizeof loss);
}

static int compare_losses(const void *left, const void *right)
{
    const uint32_t a = *(const uint32_t *)left, b = *(const uint32_t *)right;
    return (a > b) - (a < b);
}

typedef struct {
    const uint32_t *hashes; /* The hashes are in ascending order, and distinct. */
    size_t count;
    uint32_t token;
} losses_t;

static losses_t sort_losses(cake__operation_t *operation)
{
    uint32_t *hashes = (void *)operation->losses.data;
    const size_t added = operation->losses.len / sizeof *hashes;
    losses_t losses = {hashes};
    uint64_t digest = operation->request.node_id;
    cake__sort(hashes, added, sizeof *hashes, compare_losses);
    for (size_t i = 0; i < added; i++) {
        if (losses.count > 0 && hashes[losses.count - 1] == hashes[i])
            continue;
        hashes[losses.count++] = hashes[i];
        digest = cake__mix64(digest + 1) ^ hashes[i];
    }
    operation->losses.len = losses.count * sizeof *hashes;
    losses.token = (uint32_t)(cake__mix64(digest) % UINT32_MAX) + 1;
    return losses;
}

/* ---- Published listings ------------------------------------------------------------------------------------------ */

static cake_slice_t key_of(const cake__operation_t *operation)
{
    return cake__slice_str(operation->request.action == CAKE_CLUSTER_RECOVER ? "listing-recover" : "listing-forget");
}

static bool read_listing(cake__reader_t *reader, listing_t *out)
{
    out->time_ms = cake__get_u64(reader);
    out->node_id = cake__get_u16(reader);
    out->token = cake__get_u32(reader);
    out->losses = cake__get_string(reader, LOSSES_BYTES_MAX);
    return reader->err == 0;
}

static void put_listing(cake__buf_t *out, const listing_t *listing)
{
    cake__put_u64(out, listing->time_ms);
    cake__put_u16(out, listing->node_id);
    cake__put_u32(out, listing->token);
    cake__put_string(out, out->len + listing->losses.len <= LOSSES_BYTES_MAX ? listing->losses : cake__slice(NULL, 0));
}

static cake__reader_t listings_of(const cake__operation_t *operation, const cake__gossip_member_t *member)
{
    cake_slice_t bytes;
    return cake__gossip_get_key(member, key_of(operation), &bytes) ? cake__reader(bytes.data, bytes.len)
                                                                   : cake__reader("", 0);
}

static bool has_expired(const cake__operation_t *operation, const listing_t *listing)
{
    return listing->time_ms + CAKE__LISTING_RECENT_MS <= cake__wall_ms(operation->node->env);
}

/* Returns the latest listing with this token, or with any token if it is 0. The time is 0 if there is none. Dead
 * members count too, because the node that has printed the listing may be the one that has failed. */
static listing_t find_listing(const cake__operation_t *operation, uint32_t token)
{
    listing_t latest = {0}, listing;
    cake__gossip_member_t member;
    for (uint32_t next = 0; cake__gossip_next_member(operation->node->gossip, &next, &member);) {
        for (cake__reader_t reader = listings_of(operation, &member); read_listing(&reader, &listing);) {
            if (listing.node_id == operation->request.node_id && listing.time_ms > latest.time_ms &&
                (token == 0 || listing.token == token))
                latest = listing;
        }
    }
    return latest;
}

/* An operator may list the losses of several nodes before confirming the first removal. */
static void put_other_listings(const cake__operation_t *operation, cake__buf_t *out)
{
    cake__gossip_member_t own;
    listing_t listing;
    if (!cake__gossip_find_member(operation->node->gossip, operation->node->id, &own))
        return;
    cake__reader_t reader = listings_of(operation, &own);
    for (unsigned count = 1; count < LISTINGS_MAX && read_listing(&reader, &listing); count++) {
        if (listing.node_id != operation->request.node_id && !has_expired(operation, &listing))
            put_listing(out, &listing);
    }
}

static int publish(cake__operation_t *operation, losses_t losses)
{
    cake_node_t *node = operation->node;
    cake__buf_t hashes = {.alloc = node->alloc}, out = {.alloc = node->alloc};
    for (size_t i = 0; i < losses.count; i++)
        cake__put_u32(&hashes, losses.hashes[i]);
    const uint64_t time_ms = cake__max_u64(cake__wall_ms(node->env), find_listing(operation, 0).time_ms + 1);
    put_listing(&out, &(listing_t){time_ms, operation->request.node_id, losses.token, cake__buf_slice(&hashes)});
    put_other_listings(operation, &out);
    int err = hashes.err != 0 ? hashes.err : out.err;
    if (err == 0)
        err = cake__membership_set_key(node, key_of(operation), cake__buf_slice(&out));
    cake__buf_free(&hashes);
    cake__buf_free(&out);
    return err;
}

void cake__loss_list_publish(cake__operation_t *operation)
{
    const losses_t losses = sort_losses(operation);
    const int err = operation->losses.err != 0 ? operation->losses.err : publish(operation, losses);
    if (err != 0)
        (void)cake__operation_say(operation, 0,
                                  "The node cannot remember this listing (%s), so a confirmation without its token "
                                  "would also accept further losses.",
                                  cake_strerror(err));
    (void)cake__operation_say(operation, 0, "The token of this listing is %08" PRIx32 ".", losses.token);
}

void cake__loss_list_retire(cake__operation_t *operation)
{
    if (find_listing(operation, 0).token != 0)
        (void)publish(operation, (losses_t){0});
}

/* ---- Confirmations ----------------------------------------------------------------------------------------------- */

static bool is_recent(const cake__operation_t *operation, const listing_t *listing)
{
    return listing->token != 0 && !has_expired(operation, listing);
}

static bool has_all(cake_slice_t hashes, losses_t losses)
{
    cake__reader_t listed = cake__reader(hashes.data, hashes.len);
    size_t found = 0;
    while (found < losses.count && cake__reader_left(&listed) >= sizeof(uint32_t))
        found += cake__get_u32(&listed) == losses.hashes[found];
    return found == losses.count;
}

void cake__loss_list_check(cake__operation_t *operation, void (*list)(cake__operation_t *operation))
{
    cake_cluster_operation_t *request = &operation->request;
    const listing_t listing = find_listing(operation, request->token);
    const uint32_t token = request->token != 0 ? request->token : listing.token;
    cake__buf_clear(&operation->losses);
    if (!request->confirm || (request->token == 0 && !is_recent(operation, &listing)))
        return;
    request->confirm = false;
    operation->is_silent = true;
    list(operation);
    operation->is_silent = false;
    const losses_t losses = sort_losses(operation);
    request->confirm = operation->losses.err == 0 && (losses.token == token || has_all(listing.losses, losses));
    if (!request->confirm)
        (void)cake__operation_say(operation, 0,
                                  "The confirmation is refused, because the losses differ from those of the listing "
                                  "%08" PRIx32 ". These are the current losses:",
                                  token);
}
