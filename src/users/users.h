/* users: the users of a server, their passwords and what they may do. Does no I/O, and has no clock or random numbers.
 *
 *   parse.c      a set of them from text        password.c   hashes, and their text
 *   users.c      looking up                     access.c     the access check and its table */
#ifndef CAKE_USERS_USERS_H
#define CAKE_USERS_USERS_H

#include <openssl/types.h>
#include <stdatomic.h>

#include <datacake/users.h>

#include "base/base.h"

#define CAKE__PASSWORD_SCHEME     "sha256:"
#define CAKE__PASSWORD_DIGEST_LEN 32u

typedef struct cake__password {
    uint8_t salt[CAKE_PASSWORD_SALT_LEN];
    uint8_t digest[CAKE__PASSWORD_DIGEST_LEN]; /* of the salt and then the password */
} cake__password_t;

/* Names, keyspaces and prefixes lie in the set's copy of the text, decoded, each followed by a zero. */
struct cake_user {
    cake_slice_t name;
    size_t line;
    unsigned rights;
    cake__password_t password;
    cake__password_t second_password; /* Only cake__users_of_passwords sets this member. */
    bool has_second_password;
    cake_slice_t *limits; /* keyspaces, then prefixes; NULL: none */
    size_t keyspace_count, prefix_count;
};

struct cake_users {
    atomic_size_t references;
    cake_alloc_t alloc;
    EVP_MD *sha256; /* looked up once: that takes longer than a hash */
    char *text;
    cake_user_t *users; /* sorted by name, each name once */
    size_t count, capacity;
};

bool cake__password_parse(cake_slice_t text, cake__password_t *out);
/* 0, CAKE_EUNAUTHENTICATED or CAKE_ENOMEM. */
int cake__password_check(const EVP_MD *sha256, const cake__password_t *stored, cake_slice_t password);

/* The byte that two hexadecimal digits stand for, or -1. */
static inline int cake__users_hex_byte(const char digits[2])
{
    int high = cake__hex_digit(digits[0] >= 'A' ? digits[0] | 0x20 : digits[0]);
    int low = cake__hex_digit(digits[1] >= 'A' ? digits[1] | 0x20 : digits[1]);
    return high < 0 || low < 0 ? -1 : high * 16 + low;
}

#endif
