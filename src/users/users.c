/* users.c: looks up the users of a set, and their attributes. */
#include "users/users.h"

#include <openssl/evp.h>
#include <stdio.h>

#include "users/for_server.h"

cake_users_t *cake_users_retain(cake_users_t *users)
{
    if (users != NULL)
        atomic_fetch_add(&users->references, 1);
    return users;
}

void cake_users_release(cake_users_t *users)
{
    if (users == NULL || atomic_fetch_sub(&users->references, 1) > 1)
        return;
    cake_alloc_t alloc = users->alloc;
    for (size_t i = 0; i < users->count; i++)
        cake__free(&alloc, users->users[i].limits);
    EVP_MD_free(users->sha256);
    cake__free(&alloc, users->users);
    cake__free(&alloc, users->text);
    cake__free(&alloc, users);
}

size_t cake_users_count(const cake_users_t *users)
{
    return users->count;
}

const cake_user_t *cake_users_at(const cake_users_t *users, size_t index)
{
    return index < users->count ? &users->users[index] : NULL;
}

const cake_user_t *cake_users_find(const cake_users_t *users, cake_slice_t name)
{
    size_t low = 0, high = users->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (cake__slice_compare(users->users[middle].name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low < users->count && cake__slice_equal(users->users[low].name, name) ? &users->users[low] : NULL;
}

int cake_users_login(const cake_users_t *users, cake_slice_t name, cake_slice_t password, const cake_user_t **user)
{
    static const cake__password_t of_nobody;
    const cake_user_t *found = cake_users_find(users, name);
    int err = cake__password_check(users->sha256, found != NULL ? &found->password : &of_nobody, password);
    if (err == CAKE_EUNAUTHENTICATED && found != NULL && found->has_second_password)
        err = cake__password_check(users->sha256, &found->second_password, password);
    if (err == 0 && found == NULL)
        err = CAKE_EUNAUTHENTICATED;
    *user = err == 0 ? found : NULL;
    return err;
}

static bool has_password(const cake_user_t *user, const cake__password_t *password)
{
    return memcmp(&user->password, password, sizeof *password) == 0 ||
           (user->has_second_password && memcmp(&user->second_password, password, sizeof *password) == 0);
}

const cake_user_t *cake_users_renew(const cake_users_t *users, const cake_user_t *user)
{
    const cake_user_t *found = cake_users_find(users, user->name);
    const bool shares_password =
        found != NULL && (has_password(found, &user->password) ||
                          (user->has_second_password && has_password(found, &user->second_password)));
    return shares_password ? found : NULL;
}

int cake__users_of_passwords(const char *hash, const char *second_hash, cake_users_t **users)
{
    char line[CAKE_PASSWORD_HASH_MAX + 32], message[CAKE_USERS_MESSAGE_MAX];
    cake__password_t second = {0};
    *users = NULL;
    if (second_hash != NULL && !cake__password_parse(cake__slice_str(second_hash), &second))
        return CAKE_EPARSE;
    (void)snprintf(line, sizeof line, "default %s admin\n", hash);
    const int err = cake_users_parse(cake__slice_str(line), NULL, users, message);
    if (err == 0) {
        (*users)->users[0].second_password = second;
        (*users)->users[0].has_second_password = second_hash != NULL;
    }
    return err;
}

const char *cake_user_name(const cake_user_t *user)
{
    return user->name.data;
}

unsigned cake_user_rights(const cake_user_t *user)
{
    return user->rights;
}

size_t cake_user_line(const cake_user_t *user)
{
    return user->line;
}

const char *cake_user_keyspace(const cake_user_t *user, size_t index)
{
    return index < user->keyspace_count ? user->limits[index].data : NULL;
}

cake_slice_t cake_user_prefix(const cake_user_t *user, size_t index)
{
    return index < user->prefix_count ? user->limits[user->keyspace_count + index] : cake__slice(NULL, 0);
}
