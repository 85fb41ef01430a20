#include "resp/acl/users.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>

#include "storage/storage.h"

#define FORMAT           1u
#define FLAG_ON          1u
#define FLAG_NO_PASSWORD 2u
#define FLAG_STALENESS   4u
#define FLAG_SLOT_ORDER  8u
#define ALL_PERMISSIONS  "\5+@all\2~*\2&*"

const cake__acl_user_t cake__acl_initial_default = {.name = {CAKE__ACL_DEFAULT, sizeof CAKE__ACL_DEFAULT - 1},
                                                    .is_on = true,
                                                    .needs_no_password = true,
                                                    .is_unrestricted = true,
                                                    .permissions = {ALL_PERMISSIONS, sizeof ALL_PERMISSIONS - 1}};

const cake__acl_user_t cake__acl_superuser = {.name = {CAKE__ACL_DEFAULT, sizeof CAKE__ACL_DEFAULT - 1},
                                              .is_unrestricted = true,
                                              .permissions = {ALL_PERMISSIONS, sizeof ALL_PERMISSIONS - 1}};

const cake__acl_user_t cake__acl_nobody = {.name = {"", 0}, .permissions = {"\5-@all\0\0", 8}};

/* ---- Encoding ---------------------------------------------------------------------------------------------------- */

void cake__acl_put_header(cake__buf_t *out, uint64_t revision)
{
    cake__put_u8(out, FORMAT);
    cake__put_u64(out, revision);
}

void cake__acl_put_ticket(cake__buf_t *out, cake_slice_t name, cake_slice_t permissions)
{
    cake__put_u8(out, 0);
    cake__put_string(out, name);
    cake__put_u8(out, 0);
    cake__put_string(out, permissions);
}

void cake__acl_put_user(cake__buf_t *out, const cake__acl_user_t *user)
{
    cake__acl_put_ticket(out, user->name, user->permissions);
    cake__put_u8(out, (uint8_t)((user->is_on ? FLAG_ON : 0) | (user->needs_no_password ? FLAG_NO_PASSWORD : 0) |
                                (user->max_staleness_ms != 0 ? FLAG_STALENESS : 0) |
                                (user->has_slot_order ? FLAG_SLOT_ORDER : 0)));
    cake__put_u64(out, user->created);
    cake__put_varint(out, user->revocations);
    cake__put_u64(out, user->revoked_ms);
    cake__put_string(out, user->passwords);
    if (user->max_staleness_ms != 0)
        cake__put_u32(out, user->max_staleness_ms);
}

bool cake__acl_next_selector(cake__reader_t *permissions, cake__acl_selector_t *out)
{
    if (cake__reader_left(permissions) == 0)
        return false;
    out->commands = cake__get_string(permissions, SIZE_MAX);
    out->keys = cake__get_string(permissions, SIZE_MAX);
    out->channels = cake__get_string(permissions, SIZE_MAX);
    return permissions->err == 0;
}

bool cake__acl_next_word(cake_slice_t *rules, cake_slice_t *word)
{
    if (rules->len == 0)
        return false;
    const char *start = rules->data, *space = memchr(start, ' ', rules->len);
    *word = cake__slice(start, space == NULL ? rules->len : (size_t)(space - start));
    const size_t used = word->len + (space != NULL);
    *rules = cake__slice(start + used, rules->len - used);
    return true;
}

static bool get_ticket(cake__reader_t *reader, cake__acl_user_t *user)
{
    const uint8_t *start = reader->at;
    const unsigned marker = cake__get_u8(reader);
    user->name = cake__get_string(reader, CAKE__ACL_NAME_MAX);
    const unsigned terminator = cake__get_u8(reader);
    user->permissions = cake__get_string(reader, CAKE__ACL_PERMISSIONS_MAX);
    user->ticket = cake__slice(start, (size_t)(reader->at - start));
    return reader->err == 0 && marker == 0 && terminator == 0;
}

bool cake__acl_read_ticket(cake_slice_t ticket, cake__acl_user_t *out)
{
    cake__reader_t reader = cake__reader(ticket.data, ticket.len);
    *out = (cake__acl_user_t){0};
    return get_ticket(&reader, out) && cake__reader_done(&reader);
}

static bool get_user(cake__reader_t *reader, cake__acl_user_t *user)
{
    if (!get_ticket(reader, user))
        return false;
    const unsigned flags = cake__get_u8(reader);
    user->is_on = (flags & FLAG_ON) != 0;
    user->needs_no_password = (flags & FLAG_NO_PASSWORD) != 0;
    user->has_slot_order = (flags & FLAG_SLOT_ORDER) != 0;
    user->created = cake__get_u64(reader);
    user->revocations = cake__get_varint(reader);
    user->revoked_ms = cake__get_u64(reader);
    user->passwords = cake__get_string(reader, (size_t)CAKE__ACL_PASSWORDS_MAX * CAKE__ACL_DIGEST_LEN);
    user->max_staleness_ms = (flags & FLAG_STALENESS) != 0 ? cake__get_u32(reader) : 0;
    user->is_unrestricted = cake__slice_has_prefix(user->permissions, cake__acl_initial_default.permissions);
    cake__reader_t permissions = cake__reader(user->permissions.data, user->permissions.len);
    for (cake__acl_selector_t selector; cake__acl_next_selector(&permissions, &selector);)
        continue;
    return reader->err == 0 && permissions.err == 0 && user->name.len > 0 && user->permissions.len > 0 &&
           flags <= (FLAG_ON | FLAG_NO_PASSWORD | FLAG_STALENESS | FLAG_SLOT_ORDER) &&
           user->max_staleness_ms <= CAKE__MAX_STALENESS_MS &&
           ((flags & FLAG_STALENESS) == 0 || user->max_staleness_ms != 0) &&
           user->passwords.len % CAKE__ACL_DIGEST_LEN == 0;
}

/* Checks the bytes, and fills in the revision and the count. The array is filled in too, unless it is NULL. */
static int read_set(cake_slice_t bytes, cake__acl_set_t *set, cake__acl_user_t *users)
{
    cake__reader_t reader = cake__reader(bytes.data, bytes.len);
    cake_slice_t previous = cake__slice("", 0);
    if (cake__get_u8(&reader) > FORMAT)
        return CAKE_EVERSION;
    set->revision = cake__get_u64(&reader);
    for (set->count = 0; cake__reader_left(&reader) > 0; set->count++) {
        cake__acl_user_t user = {0};
        if (!get_user(&reader, &user) || cake__slice_compare(previous, user.name) >= 0)
            return CAKE_EPARSE;
        previous = user.name;
        if (users != NULL)
            users[set->count] = user;
    }
    return reader.err != 0 || set->revision == 0 || bytes.len > CAKE__ACL_SET_MAX ? CAKE_EPARSE : 0;
}

int cake__acl_set_decode(cake_slice_t bytes, const cake_alloc_t *alloc, cake__acl_set_t **out)
{
    cake__acl_set_t head = {.alloc = alloc, .references = 1};
    const int err = read_set(bytes, &head, NULL);
    *out = NULL;
    if (err != 0)
        return err;
    cake__acl_set_t *set = cake__malloc(alloc, sizeof *set + head.count * sizeof set->users[0] + bytes.len);
    if (set == NULL)
        return CAKE_ENOMEM;
    *set = head;
    set->bytes = cake__slice(memcpy(set->users + set->count, bytes.data, bytes.len), bytes.len);
    *out = set;
    return read_set(set->bytes, set, set->users);
}

cake__acl_set_t *cake__acl_set_retain(cake__acl_set_t *set)
{
    if (set != NULL)
        set->references++;
    return set;
}

void cake__acl_set_release(cake__acl_set_t *set)
{
    if (set != NULL && --set->references == 0)
        cake__free(set->alloc, set);
}

/* ---- Logins ------------------------------------------------------------------------------------------------------ */

const cake__acl_user_t *cake__acl_find(const cake__acl_set_t *set, cake_slice_t name)
{
    for (size_t low = 0, high = cake__acl_count(set); low < high;) {
        const size_t middle = low + (high - low) / 2;
        const int order = cake__slice_compare(set->users[middle].name, name);
        if (order == 0)
            return &set->users[middle];
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return cake__acl_is_default(name) ? &cake__acl_initial_default : NULL;
}

int cake__acl_digest(cake_slice_t password, uint8_t out[CAKE__ACL_DIGEST_LEN])
{
    const void *data = password.len == 0 ? "" : password.data;
    return EVP_Digest(data, password.len, out, NULL, EVP_sha256(), NULL) == 1 ? 0 : CAKE_ENOMEM;
}

bool cake__acl_accepts(const cake__acl_user_t *user, const uint8_t digest[CAKE__ACL_DIGEST_LEN])
{
    bool matches = user->needs_no_password;
    for (size_t at = 0; at < user->passwords.len; at += CAKE__ACL_DIGEST_LEN)
        matches |= CRYPTO_memcmp((const uint8_t *)user->passwords.data + at, digest, CAKE__ACL_DIGEST_LEN) == 0;
    return matches && user->is_on;
}

const cake__acl_user_t *cake__acl_renew_configured(const cake__acl_user_t *user, const cake__acl_login_t *login)
{
    return user != NULL && cake__acl_accepts(user, login->digest) ? user : NULL;
}

/* As in Redis, a login outlives its password. But a node that has missed a revocation may have accepted the password
 * afterward, and such a login must end. The set has only the time of the latest revocation, so a node that has missed
 * several of them checks all logins of the user again. */
const cake__acl_user_t *cake__acl_renew(const cake__acl_set_t *set, const cake__acl_user_t *user,
                                        const cake__acl_login_t *login)
{
    const cake__acl_user_t *found = cake__acl_find(set, user->name);
    if (found == NULL || found->created != user->created)
        return NULL;
    const uint64_t missed = found->revocations - user->revocations;
    const bool is_suspect = missed > 1 || (missed == 1 && login->unix_ms > found->revoked_ms);
    return is_suspect && !cake__acl_accepts(found, login->digest) ? NULL : found;
}
