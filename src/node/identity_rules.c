/* identity_rules.c encodes identities, and decides what happens when two clusters meet.
 *
 *   identity  format, uuid, family, root, overruled, abandoned, alias, era, backends, has_writes, stop, [rival],
 *             count, survivors, [a bit for each survivor that has arrived]
 *   rival     uuid, family, era, node ID, address
 *   card      node ID, address, flags, recognition, identity */
#include "node/identity_rules.h"

#include "base/link.h"

#define FORMAT            1u
#define STOP_SUPERSEDED   1u
#define STOP_LOST_DISK    2u
#define ERA_MAX           (UINT32_MAX / 2)
#define CARD_HAS_STORAGE  0x01u
#define CARD_IS_STORED    0x02u
#define CARD_HAS_MAJORITY 0x04u
#define CARD_IS_ALONE     0x08u
#define CARD_IS_EMPTY     0x10u

/* ---- UUIDs ------------------------------------------------------------------------------------------------------- */

cake__uuid_t cake__uuid_make(uint64_t unix_ms, uint64_t random)
{
    cake__uuid_t uuid = {{0}};
    cake__store_be(uuid.bytes, unix_ms, 6);
    cake__store_be(uuid.bytes + 6, 0x7000u | (cake__mix64(random) & 0x0ffcu) | random >> 62, 2);
    cake__store_be(uuid.bytes + 8, UINT64_C(1) << 63 | (random & (UINT64_MAX >> 2)), 8);
    return uuid;
}

static bool has_dash_before(size_t byte)
{
    return byte == 4 || byte == 6 || byte == 8 || byte == 10;
}

void cake__uuid_format(const cake__uuid_t *uuid, char out[CAKE__UUID_TEXT_BYTES])
{
    static const char digits[] = "0123456789abcdef";
    size_t at = 0;
    for (size_t i = 0; i < CAKE__UUID_BYTES; i++) {
        if (has_dash_before(i))
            out[at++] = '-';
        out[at++] = digits[uuid->bytes[i] >> 4];
        out[at++] = digits[uuid->bytes[i] & 0x0fu];
    }
    out[at] = '\0';
}

static unsigned digit_value(char digit)
{
    return (unsigned)(digit >= 'a' ? digit - 'a' + 10 : digit - '0') & 0x0fu;
}

/* The text is valid exactly if formatting the result reproduces it. */
bool cake__uuid_parse(cake_slice_t text, cake__uuid_t *out)
{
    char formatted[CAKE__UUID_TEXT_BYTES];
    const char *at = text.data;
    if (text.len != CAKE__UUID_TEXT_BYTES - 1)
        return false;
    for (size_t i = 0; i < CAKE__UUID_BYTES; i++, at += 2) {
        at += has_dash_before(i);
        out->bytes[i] = (uint8_t)(digit_value(at[0]) << 4 | digit_value(at[1]));
    }
    cake__uuid_format(out, formatted);
    return memcmp(formatted, text.data, text.len) == 0;
}

static bool is_older(const cake__uuid_t *a, const cake__uuid_t *b)
{
    return memcmp(a, b, sizeof *a) < 0;
}

/* ---- Lineage ----------------------------------------------------------------------------------------------------- */

void cake__identity_init(cake__identity_t *identity, const cake__uuid_t *uuid)
{
    *identity = (cake__identity_t){.uuid = *uuid, .family = *uuid, .root = *uuid};
}

bool cake__identity_is_plain(const cake__identity_t *identity)
{
    return identity->era == 0 && !cake__has_stopped(identity) && !cake__uuid_is_set(&identity->abandoned) &&
           !cake__uuid_is_set(&identity->alias);
}

void cake__identity_fork(cake__identity_t *identity, const cake__uuid_t *uuid)
{
    const cake__uuid_t root = identity->root;
    const uint32_t era = identity->era;
    cake__identity_init(identity, uuid);
    identity->root = root;
    identity->era = era + 1;
    identity->has_writes = true;
}

/* Returns survivor_count if the node is no survivor. */
static size_t find_survivor(const cake__identity_t *identity, uint16_t node_id)
{
    size_t at = 0;
    while (at < identity->survivor_count && identity->survivors[at] != node_id)
        at++;
    return at;
}

static bool is_survivor(const cake__identity_t *identity, uint16_t node_id)
{
    return find_survivor(identity, node_id) < identity->survivor_count;
}

static bool has_arrived(const cake__identity_t *identity, uint16_t node_id)
{
    const size_t at = find_survivor(identity, node_id);
    return at < identity->survivor_count && (identity->arrived[at / 8] >> at % 8 & 1) != 0;
}

static size_t arrivals_len(const cake__identity_t *identity)
{
    return (identity->survivor_count + 7u) / 8;
}

bool cake__identity_add_arrival(cake__identity_t *identity, uint16_t node_id)
{
    const size_t at = find_survivor(identity, node_id);
    if (at == identity->survivor_count || has_arrived(identity, node_id))
        return false;
    identity->arrived[at / 8] |= (uint8_t)(1u << at % 8);
    return true;
}

bool cake__identity_merge_arrivals(cake__identity_t *identity, const cake__identity_t *same)
{
    bool is_news = false;
    CAKE_ASSERT(cake__uuid_equal(&identity->uuid, &same->uuid));
    for (size_t i = 0; i < arrivals_len(identity); i++) {
        is_news |= (same->arrived[i] & ~identity->arrived[i]) != 0;
        identity->arrived[i] |= same->arrived[i];
    }
    return is_news;
}

static bool has_kept_author(const cake__identity_t *identity, const cake__identity_t *other)
{
    return other->survivor_count > 0 && is_survivor(identity, other->survivors[0]);
}

/* A cluster creates its later sets after its first one, and admits no version 0.3.0 after a recovery or a restore. */
bool cake__identity_may_be_alias(const cake__identity_t *derived, const cake__identity_t *other)
{
    return derived->is_derived && other->era == 0 && is_older(&other->uuid, &derived->uuid) &&
           !cake__uuid_equal(&other->abandoned, &derived->uuid);
}

/* If each UUID is the alias of the other one, or both have the same alias, the older UUID stays. */
static bool is_alias_of(const cake__identity_t *alias, const cake__identity_t *other)
{
    const bool is_named = cake__uuid_equal(&other->alias, &alias->uuid);
    if (alias->era != 0 || !cake__uuid_is_set(&other->alias))
        return false;
    if (is_named && !cake__uuid_equal(&alias->alias, &other->uuid))
        return true;
    return (is_named || cake__uuid_equal(&other->alias, &alias->alias)) && is_older(&other->family, &alias->uuid);
}

/* Two recoveries can start from one UUID. For example, node 1 recovers with the survivors 1 and 2, and crashes before
 * node 2 hears of that. Node 2 then recovers alone. The second recovery wins, because the first one has counted on its
 * author. If each counts on the other's author, two operators have worked at once, and the later UUID wins. If neither
 * does, the sides of a partition have recovered separately, and neither supersedes the other. */
bool cake__identity_supersedes(const cake__identity_t *later, const cake__identity_t *earlier)
{
    if (is_alias_of(earlier, later))
        return true;
    if (cake__uuid_equal(&later->overruled, &earlier->family) && later->era > earlier->era)
        return true;
    if (!cake__uuid_equal(&later->family, &earlier->family))
        return false;
    if (later->era != earlier->era)
        return later->era > earlier->era;
    return has_kept_author(earlier, later) &&
           (!has_kept_author(later, earlier) || is_older(&earlier->uuid, &later->uuid));
}

bool cake__identity_precedes(const cake__identity_t *earlier, const cake__identity_t *later, uint16_t node_id)
{
    if (is_alias_of(earlier, later))
        return later->era == 0 || is_survivor(later, node_id);
    return cake__uuid_equal(&later->family, &earlier->family) && cake__identity_supersedes(later, earlier) &&
           is_survivor(later, node_id);
}

/* For example, nodes 1 to 3 start with empty disks, and take part in a recovery. If their old disks could follow that
 * recovery, they would form a majority with the old data. */
bool cake__identity_follows(const cake__identity_t *earlier, const cake__identity_t *later, uint16_t node_id)
{
    return cake__identity_precedes(earlier, later, node_id) && !has_arrived(later, node_id);
}

/* ---- The rules --------------------------------------------------------------------------------------------------- */

/* Node IDs repeat across clusters, so an ID alone proves nothing. A stray disk has no majority, and finds the IDs of
 * its former members among the seeds of its new node. */
static bool recognizes(const cake__card_t *card)
{
    return card->recognition == CAKE__RECOGNIZED_ADDRESS ||
           (card->recognition == CAKE__RECOGNIZED_SEED && card->has_majority);
}

/* A node that has lost its disk creates its cluster after the original one. An older cluster of several nodes only
 * happens to use the ID of a missing member. */
static bool has_lost_disk(const cake__card_t *own, const cake__card_t *other)
{
    return recognizes(other) && !recognizes(own) &&
           (own->is_alone || is_older(&other->identity.root, &own->identity.root));
}

/* A working cluster must not give up its registers for those of a stray disk, which has no majority. An empty node
 * has nothing to lose, and may be the seed of restored nodes, which have no majority before their recovery. */
static bool adopts(const cake__card_t *own, const cake__card_t *other)
{
    if (own->identity.has_writes)
        return false;
    if (other->identity.has_writes)
        return other->has_majority || own->is_empty || has_lost_disk(own, other);
    if (own->has_majority != other->has_majority)
        return other->has_majority;
    return is_older(&other->identity.uuid, &own->identity.uuid);
}

cake__ruling_t cake__identity_judge(const cake__card_t *own, const cake__card_t *other)
{
    const cake__identity_t *ours = &own->identity, *theirs = &other->identity;
    if (cake__uuid_equal(&ours->uuid, &theirs->uuid))
        return CAKE__MEET_SAME;
    if (cake__identity_supersedes(theirs, ours))
        return cake__identity_follows(ours, theirs, own->node_id) ? CAKE__MEET_FOLLOWS : CAKE__MEET_SUPERSEDED;
    if (cake__identity_supersedes(ours, theirs))
        return cake__identity_follows(theirs, ours, other->node_id) ? CAKE__MEET_LEADS : CAKE__MEET_SUPERSEDES;
    if (cake__has_stopped(ours) || cake__has_stopped(theirs))
        return cake__has_stopped(ours) ? ours->stop : CAKE__MEET_STOPS;
    if (cake__uuid_equal(&ours->root, &theirs->root))
        return cake__uuid_equal(&ours->family, &theirs->family) ? CAKE__MEET_SEPARATE : CAKE__MEET_RESTORED;
    if (adopts(own, other))
        return CAKE__MEET_ADOPTS;
    if (adopts(other, own))
        return CAKE__MEET_LEADS;
    if (has_lost_disk(own, other))
        return CAKE__MEET_LOST_DISK;
    return has_lost_disk(other, own) ? CAKE__MEET_STOPS : CAKE__MEET_SEPARATE;
}

/* ---- Encoding ---------------------------------------------------------------------------------------------------- */

static void put_uuid(cake__buf_t *out, const cake__uuid_t *uuid)
{
    cake__put_bytes(out, uuid->bytes, sizeof uuid->bytes);
}

static cake__uuid_t get_uuid(cake__reader_t *reader)
{
    cake__uuid_t uuid = {{0}};
    const uint8_t *bytes = cake__get_bytes(reader, sizeof uuid.bytes);
    if (bytes != NULL)
        memcpy(uuid.bytes, bytes, sizeof uuid.bytes);
    return uuid;
}

static void put_address(cake__buf_t *out, cake_addr_t addr)
{
    char text[CAKE_ADDR_TEXT_MAX];
    cake__addr_set_link(&addr, NULL);
    cake_addr_format(&addr, text);
    cake__put_string(out, cake__slice_str(text));
}

static bool get_address(cake__reader_t *reader, cake_addr_t *out)
{
    char text[CAKE_ADDR_TEXT_MAX] = "";
    const cake_slice_t bytes = cake__get_string(reader, sizeof text - 1);
    if (bytes.len > 0)
        memcpy(text, bytes.data, bytes.len);
    return cake_addr_parse(text, out) == 0;
}

void cake__identity_encode(const cake__identity_t *identity, cake__buf_t *out)
{
    cake__put_u8(out, FORMAT);
    put_uuid(out, &identity->uuid);
    put_uuid(out, &identity->family);
    put_uuid(out, &identity->root);
    put_uuid(out, &identity->overruled);
    put_uuid(out, &identity->abandoned);
    put_uuid(out, &identity->alias);
    cake__put_u32(out, identity->era);
    cake__put_u8(out, identity->backends);
    cake__put_u8(out, identity->has_writes);
    if (cake__has_stopped(identity)) {
        cake__put_u8(out, identity->stop == CAKE__MEET_SUPERSEDED ? STOP_SUPERSEDED : STOP_LOST_DISK);
        put_uuid(out, &identity->rival.uuid);
        put_uuid(out, &identity->rival.family);
        cake__put_u32(out, identity->rival.era);
        cake__put_u16(out, identity->rival.node_id);
        put_address(out, identity->rival.addr);
    } else {
        cake__put_u8(out, 0);
    }
    cake__put_u16(out, identity->survivor_count);
    for (size_t i = 0; i < identity->survivor_count; i++)
        cake__put_u16(out, identity->survivors[i]);
    if (memcmp(identity->arrived, (uint8_t[sizeof identity->arrived]){0}, arrivals_len(identity)) != 0)
        cake__put_bytes(out, identity->arrived, arrivals_len(identity));
}

static bool get_stop(cake__reader_t *reader, cake__identity_t *out)
{
    const uint8_t stop = cake__get_u8(reader);
    if (stop == 0)
        return true;
    out->stop = stop == STOP_SUPERSEDED ? CAKE__MEET_SUPERSEDED : CAKE__MEET_LOST_DISK;
    out->rival.uuid = get_uuid(reader);
    out->rival.family = get_uuid(reader);
    out->rival.era = cake__get_u32(reader);
    out->rival.node_id = cake__get_u16(reader);
    return get_address(reader, &out->rival.addr) && stop <= STOP_LOST_DISK && out->rival.era <= ERA_MAX;
}

int cake__identity_decode(cake_slice_t bytes, cake__identity_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    const uint8_t format = cake__get_u8(&reader);
    if (format != FORMAT)
        return format > FORMAT ? CAKE_EVERSION : CAKE_ECORRUPT;
    *out = (cake__identity_t){.uuid = get_uuid(&reader)};
    out->family = get_uuid(&reader);
    out->root = get_uuid(&reader);
    out->overruled = get_uuid(&reader);
    out->abandoned = get_uuid(&reader);
    out->alias = get_uuid(&reader);
    out->era = cake__get_u32(&reader);
    out->backends = cake__get_u8(&reader);
    out->has_writes = cake__get_u8(&reader) != 0;
    if (!get_stop(&reader, out))
        return CAKE_ECORRUPT;
    const uint16_t count = cake__get_u16(&reader);
    if (count > CAKE__SURVIVORS_MAX)
        return CAKE_ECORRUPT;
    for (; out->survivor_count < count; out->survivor_count++)
        out->survivors[out->survivor_count] = cake__get_u16(&reader);
    if (cake__reader_left(&reader) >= arrivals_len(out)) /* Version 0.5.0 records no arrivals. */
        for (size_t i = 0; i < arrivals_len(out); i++)
            out->arrived[i] = cake__get_u8(&reader);
    const bool is_valid = cake__uuid_is_set(&out->uuid) && cake__uuid_is_set(&out->family) &&
                          cake__uuid_is_set(&out->root) && out->era <= ERA_MAX;
    return reader.err == 0 && is_valid ? 0 : CAKE_ECORRUPT;
}

void cake__card_encode(const cake__card_t *card, cake__buf_t *out)
{
    cake__put_u16(out, card->node_id);
    put_address(out, card->addr);
    cake__put_u8(out, (uint8_t)((card->has_storage ? CARD_HAS_STORAGE : 0) | (card->is_stored ? CARD_IS_STORED : 0) |
                                (card->has_majority ? CARD_HAS_MAJORITY : 0) | (card->is_alone ? CARD_IS_ALONE : 0) |
                                (card->is_empty ? CARD_IS_EMPTY : 0)));
    cake__put_u8(out, (uint8_t)card->recognition);
    cake__identity_encode(&card->identity, out);
}

bool cake__card_decode(cake_slice_t bytes, cake__card_t *out)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    out->node_id = cake__get_u16(&reader);
    const bool has_address = get_address(&reader, &out->addr);
    const uint8_t flags = cake__get_u8(&reader), recognition = cake__get_u8(&reader);
    if (reader.err != 0 || !has_address || out->node_id == 0 || recognition > CAKE__RECOGNIZED_ADDRESS)
        return false;
    out->has_storage = (flags & CARD_HAS_STORAGE) != 0;
    out->is_stored = (flags & CARD_IS_STORED) != 0;
    out->has_majority = (flags & CARD_HAS_MAJORITY) != 0;
    out->is_alone = (flags & CARD_IS_ALONE) != 0;
    out->is_empty = (flags & CARD_IS_EMPTY) != 0;
    out->recognition = (cake__recognition_t)recognition;
    return cake__identity_decode(cake__slice(reader.at, cake__reader_left(&reader)), &out->identity) == 0;
}
