/* Where replicas were seen last, as others know it. Two that have both moved while the other was off find each other
 * only through a third one that has met them since, and that one may be gone when both are there. So while replicas are
 * away, a node asks another member every second where these were, one after the other. So it also learns the
 * version of those that it has never met.
 *
 *   contacts  hail, count varint, node ids u16...    answer  hail, for each id the newest address: family u8 (0: none),
 *                                                            port u16, ip 16; and the version, a string */
#include "store/replicas/contacts.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/store.h"
#include "store/wire/wire.h"

#define ASK_TIMEOUT_MS 2000u
#define ASKED_MAX      1024u /* ids in a request */

typedef struct {
    cake__contacts_t *contacts;
    uint16_t node_id; /* who is asked */
    size_t count;
    uint16_t ids[]; /* of those that are away */
} asking_t;

/* ---- asking -------------------------------------------------------------------------------------------------------*/

/* The next one behind who was asked last. */
static const cake__peer_t *next_peer(const cake__contacts_t *contacts)
{
    const cake__peer_t *first = NULL;
    CAKE_LIST_FOR_EACH(link, &contacts->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!cake__peer_is_there(peer) || !peer->has_store || !cake__peer_understands(peer, CAKE__FEATURE_CONTACTS))
            continue;
        if (peer->node_id > contacts->asked)
            return peer;
        first = first == NULL ? peer : first;
    }
    return first;
}

static bool is_away(const cake__contacts_t *contacts, const cake__contact_t *contact)
{
    const cake_node_t *node = contacts->store->node;
    const cake_member_t *member = cake__node_told(node, contact->node_id);
    bool is_live = member != NULL && cake__member_is_live(member);
    return contact->count > 0 && contact->node_id != cake_node_id(node) && !is_live;
}

/* Writes at most `most` ids, and returns how many. ids NULL: it only counts. */
static size_t list_away(cake__contacts_t *contacts, uint16_t *ids, size_t most)
{
    size_t count = 0;
    for (size_t i = 0; i < contacts->count && count < most; i++) {
        if (is_away(contacts, &contacts->items[i]) && ids != NULL)
            ids[count] = contacts->items[i].node_id;
        count += is_away(contacts, &contacts->items[i]);
    }
    CAKE_LIST_FOR_EACH(link, &contacts->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_next =
            count < most && cake__peer_lacks_version(peer) && cake__contact_addr(contacts, peer->node_id) == NULL;
        if (is_next && ids != NULL)
            ids[count] = peer->node_id;
        count += is_next;
    }
    return count;
}

static void on_answered(cake_reply_t *reply, void *arg)
{
    asking_t *asking = arg;
    cake__contacts_t *contacts = asking->contacts;
    cake_store_t *store = contacts->store;
    cake__reader_t reader;
    cake__hail_t hail;
    int err = cake__open_answer(store, asking->node_id, reply, &reader, &hail);
    contacts->is_asking = false;
    for (size_t i = 0; err == 0 && i < asking->count; i++) {
        cake_addr_t addr;
        bool is_known = cake__get_contact_addr(contacts, &reader, &addr);
        if (reader.err == 0 && is_known)
            cake__contact_told(contacts, asking->ids[i], &addr);
        cake__get_version_of(&reader, cake__peer_find(store, asking->ids[i]));
    }
    cake__free(store->alloc, asking);
    cake_reply_free(reply);
}

static int ask(asking_t *asking)
{
    cake_store_t *store = asking->contacts->store;
    cake__buf_t out;
    cake__buf_init(&out, store->alloc);
    cake__put_hail(store, &out);
    cake__put_varint(&out, asking->count);
    for (size_t i = 0; i < asking->count; i++)
        cake__put_u16(&out, asking->ids[i]);
    cake_slice_t body = cake__buf_slice(&out);
    int err = out.err;
    if (err == 0)
        err = cake__store_call(store, asking->node_id, "contacts", &body, 1, ASK_TIMEOUT_MS, on_answered, asking);
    cake__buf_free(&out);
    return err;
}

void cake__contacts_ask(cake__contacts_t *contacts)
{
    const cake__peer_t *peer = contacts->is_asking ? NULL : next_peer(contacts);
    size_t count = peer == NULL ? 0 : list_away(contacts, NULL, ASKED_MAX);
    if (count == 0)
        return;
    asking_t *asking = cake__malloc(contacts->store->alloc, sizeof *asking + count * sizeof asking->ids[0]);
    if (asking == NULL)
        return;
    *asking = (asking_t){.contacts = contacts, .node_id = peer->node_id};
    asking->count = list_away(contacts, asking->ids, count);
    contacts->asked = peer->node_id;
    contacts->is_asking = ask(asking) == 0;
    if (!contacts->is_asking)
        cake__free(contacts->store->alloc, asking);
}

/* ---- answering ----------------------------------------------------------------------------------------------------*/

void cake__handle_contacts(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t out;
    int err = cake__open_request(store, call, &reader, &hail);
    uint64_t count = cake__get_varint(&reader);
    if (err == 0 && (reader.err != 0 || count > ASKED_MAX || cake__reader_left(&reader) != count * 2))
        err = CAKE_EPARSE;
    cake__buf_init(&out, store->alloc);
    cake__put_hail(store, &out);
    for (uint64_t i = 0; err == 0 && i < count; i++) {
        uint16_t node_id = cake__get_u16(&reader);
        cake__put_contact_addr(&out, cake__contact_addr(store->settling->contacts, node_id));
        cake__put_version_of(&out, cake__peer_find(store, node_id));
    }
    cake__end_request(call, err, &out);
}
