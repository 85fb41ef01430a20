#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "users/users.h"

/* printf 0123456789abcdefsecret | sha256sum */
#define SECRET                                                                                                         \
    "sha256:30313233343536373839616263646566:c5310e3d1e5823ef77ce3a5804988a72fc60c307a0c8959f3461e202e4a8d814"
#define S cake_slice_str

static cake_users_t *parse(const char *text)
{
    char message[CAKE_USERS_MESSAGE_MAX];
    cake_users_t *users;
    if (cake_users_parse(S(text), NULL, &users, message) != 0)
        fail_msg("%s in:\n%s", message, text);
    return users;
}

static void only_its_password_logs_a_user_in(void **state)
{
    char hash[CAKE_PASSWORD_HASH_MAX], large[CAKE_PASSWORD_MAX + 1] = "secret";
    assert_int_equal(cake_password_hash(S("secret"), (const uint8_t *)"0123456789abcdef", hash), 0);
    assert_string_equal(hash, SECRET);
    assert_int_equal(cake_password_hash(S(""), (const uint8_t *)"0123456789abcdef", hash), CAKE_EINVAL);
    cake_users_t *users = parse("anna " SECRET " admin");
    const cake_user_t *user;
    assert_int_equal(cake_users_login(users, S("anna"), S("secret"), &user), 0);
    assert_string_equal(cake_user_name(user), "anna");
    assert_int_equal(cake_user_rights(user), CAKE_MAY_READ | CAKE_MAY_WRITE | CAKE_MAY_ADMIN);
    const cake_slice_t wrong[][2] = {
        {S("anna"), S("secre")}, {S("anna"), S(NULL)},   {S("Anna"), S("secret")},           {S(NULL), S("secret")},
        {S("anna"), {large, 7}}, {S("anna"), S(SECRET)}, {S("anna"), {large, sizeof(large)}}};
    for (size_t i = 0; i < CAKE_COUNT_OF(wrong); i++) {
        assert_int_equal(cake_users_login(users, wrong[i][0], wrong[i][1], &user), CAKE_EUNAUTHENTICATED);
        assert_null(user);
    }
    cake_users_release(users);
}

static void a_user_goes_on_in_the_next_set_while_its_password_stays(void **state)
{
    char hash[CAKE_PASSWORD_HASH_MAX], text[512];
    assert_int_equal(cake_password_hash(S("other"), (const uint8_t *)"0123456789abcdef", hash), 0);
    snprintf(text, sizeof(text), "b %s read\na " SECRET " read\n", hash);
    cake_users_t *old = parse("a " SECRET " write\nb " SECRET " read\nc " SECRET " read"), *next = parse(text);
    cake_users_release(cake_users_retain(old));
    assert_int_equal(cake_user_rights(cake_users_renew(next, cake_users_at(old, 0))), CAKE_MAY_READ);
    assert_null(cake_users_renew(next, cake_users_at(old, 1)));
    assert_null(cake_users_renew(next, cake_users_at(old, 2)));
    assert_null(cake_users_at(old, 3));
    cake_users_release(old);
    cake_users_release(next);
}

static void errors_name_line_and_cause_and_no_password(void **state)
{
    static const char *const rows[][2] = {
        {"# nobody\n", "the file contains no users"},
        {"\n\na hunter2 read", "line 3: word 2 is not recognized"},
        {"a:hunter2", "line 1: a line must begin with a user name"},
        {"a read", "line 1: the password hash is missing"},
        {"a " SECRET, "line 1: the rights are missing"},
        {"a " SECRET "0 read", "line 1: the password hash is truncated or damaged"},
        {"a " SECRET " " SECRET " read", "line 1: a user can have only one password"},
        {"a " SECRET " readonly", "line 1: word 3 is not recognized"},
        {"a " SECRET " read prefix = x", "line 1: word 4 is not recognized"},
        {"a " SECRET " read prefix=", "line 1: prefix= needs a value"},
        {"a " SECRET " read prefix=x*", "line 1: prefix= does not accept quotes, * or commas"},
        {"a " SECRET " read keyspace=x,y", "line 1: keyspace= does not accept quotes, * or commas"},
        {"a " SECRET " read prefix=5%", "line 1: prefix= has a % that is not followed"},
        {"a " SECRET " read keyspace=a%00", "line 1: a keyspace name must be at most"},
        {"a " SECRET " admin prefix=x", "line 1: admin cannot be restricted"},
        {"a " SECRET " read\x01", "line 1: found a control character"},
        {"a " SECRET " read\nb " SECRET " read\na " SECRET " write", "line 3: user a is already defined on line 1"},
    };
    for (size_t i = 0; i < CAKE_COUNT_OF(rows); i++) {
        char message[CAKE_USERS_MESSAGE_MAX];
        cake_users_t *users;
        assert_int_equal(cake_users_parse(S(rows[i][0]), NULL, &users, message), i == 0 ? CAKE_ENOTFOUND : CAKE_EPARSE);
        assert_null(users);
        if (strstr(message, rows[i][1]) != message || strstr(message, "hunter2") != NULL)
            fail_msg("%s: %s", rows[i][0], message);
    }
}

/* ---- random users, written down in random ways ------------------------------------------------------------------- */

#define USERS 20u

static const char *const keyspaces[] = {"web", "webs", "a b", "gr\xc3\xbcn"};
static const cake_slice_t prefixes[] = {{"a", 1}, {"ab", 2}, {"%#*", 3}, {"\0\xff ", 3}, {"b/", 2}};

typedef struct model {
    unsigned rights, keyspaces, prefixes; /* bits */
} model_t;

static void write_space(FILE *text, cake__random_t *random)
{
    static const char *const spaces[] = {" ", "\t", "   ", "\xc2\xa0"};
    fputs(spaces[cake__random_below(random, CAKE_COUNT_OF(spaces))], text);
}

static void write_limit(FILE *text, cake__random_t *random, const char *what, cake_slice_t limit)
{
    write_space(text, random);
    fputs(what, text);
    for (const uint8_t *at = limit.data, *end = at + limit.len; at < end; at++) {
        bool is_plain = *at > ' ' && *at != '%' && *at != '*' && cake__random_below(random, 4) > 0;
        fprintf(text, is_plain ? "%c" : cake__random_below(random, 2) ? "%%%02x" : "%%%02X", *at);
    }
}

static model_t write_user(FILE *text, cake__random_t *random, size_t number)
{
    static const char *const rights[][2] = {{"read", "Read"}, {"write", "WRITE"}, {"read,write", "write, read"}};
    model_t model = {.rights = 1 + cake__random_below(random, 3)};
    model.keyspaces = cake__random_below(random, 2) ? 0 : cake__random_below(random, 1u << CAKE_COUNT_OF(keyspaces));
    model.prefixes = cake__random_below(random, 2) ? 0 : cake__random_below(random, 1u << CAKE_COUNT_OF(prefixes));
    fprintf(text, "%suser-%zu", cake__random_below(random, 4) ? "" : "# admin\n\n  ", number);
    for (size_t i = 0; i < CAKE_COUNT_OF(prefixes); i++) {
        if (model.prefixes >> i & 1)
            write_limit(text, random, "prefix=", prefixes[i]);
        if (model.keyspaces >> i & 1)
            write_limit(text, random, "keyspace=", S(keyspaces[i]));
    }
    write_space(text, random);
    fprintf(text, SECRET " %s", rights[model.rights - 1][cake__random_below(random, 2)]);
    fprintf(text, "%s%s", cake__random_below(random, 4) ? "" : " # admin",
            cake__random_below(random, 2) ? "\n" : "\r\n");
    return model;
}

static void check_user(const cake_user_t *user, model_t model)
{
    assert_int_equal(cake_user_may(user, 0, NULL, S("")), model.keyspaces == 0 && model.prefixes == 0);
    assert_int_equal(cake_user_check(user, (cake_access_t)0, NULL, S("")), CAKE_DENIED_ADMIN);
    assert_int_equal(cake_user_check(user, (cake_access_t)(CAKE_ACCESS_ADMIN + 1), NULL, S("")), CAKE_DENIED_ADMIN);
    for (size_t space = 0; space < CAKE_COUNT_OF(keyspaces); space++) {
        bool has_keyspace = model.keyspaces == 0 || (model.keyspaces >> space & 1);
        assert_int_equal(cake_user_has_keyspace(user, keyspaces[space]), has_keyspace);
        for (size_t key = 0; key < CAKE_COUNT_OF(prefixes); key++) {
            bool has_key = model.prefixes == 0 || (model.prefixes >> key & 1) || (key == 1 && (model.prefixes & 1));
            for (unsigned rights = 0; rights < 8; rights++)
                assert_int_equal(cake_user_may(user, rights, keyspaces[space], prefixes[key]),
                                 has_keyspace && has_key && (rights & ~model.rights) == 0);
        }
    }
}

static void *resize_until(void *left, void *block, size_t size)
{
    if (size > 0 && (*(size_t *)left)-- == 0)
        return NULL;
    return test_realloc(block, size); /* cmocka finds what is not freed */
}

static void users_may_what_their_lines_say_whichever_allocation_fails(void **state)
{
    for (uint64_t seed = 0; seed < 100; seed++) {
        cake__random_t random;
        model_t models[USERS];
        char *data, name[32], message[CAKE_USERS_MESSAGE_MAX];
        size_t len, left;
        FILE *text = open_memstream(&data, &len);
        cake__random_init(&random, seed);
        for (size_t i = 0; i < USERS; i++)
            models[i] = write_user(text, &random, i);
        fclose(text);
        cake_users_t *users = NULL;
        for (size_t allowed = 0; users == NULL; allowed++) {
            left = allowed;
            int err = cake_users_parse(cake__slice(data, len), &(cake_alloc_t){resize_until, &left}, &users, message);
            if (err != (left == SIZE_MAX ? CAKE_ENOMEM : 0))
                fail_msg("seed %d: %s in:\n%s", (int)seed, message, data);
        }
        free(data);
        assert_int_equal(cake_users_count(users), USERS);
        for (size_t i = 0; i < USERS; i++) {
            snprintf(name, sizeof(name), "user-%zu", i);
            check_user(cake_users_find(users, S(name)), models[i]);
        }
        cake_users_release(users);
    }
}

static void only_an_admin_writes_the_keyspaces_of_the_library(void **state)
{
    cake_users_t *users = parse("app " SECRET " read write\nanna " SECRET " admin\n");
    const cake_user_t *app = cake_users_find(users, S("app")), *anna = cake_users_find(users, S("anna"));
    const cake_slice_t key = S("datacake.redis");
    assert_int_equal(cake_user_check(app, CAKE_ACCESS_WRITE, "datacake.groups", key), CAKE_DENIED_ADMIN);
    assert_int_equal(cake_user_check(app, CAKE_ACCESS_UPDATE, "datacake.groups", key), CAKE_DENIED_ADMIN);
    assert_int_equal(cake_user_check(app, CAKE_ACCESS_READ, "datacake.groups", key), CAKE_PERMITTED);
    assert_int_equal(cake_user_check(app, CAKE_ACCESS_WRITE, "datacake.locks", key), CAKE_PERMITTED);
    assert_int_equal(cake_user_check(app, CAKE_ACCESS_WRITE, "datacake", key), CAKE_PERMITTED);
    assert_int_equal(cake_user_check(anna, CAKE_ACCESS_WRITE, "datacake.groups", key), CAKE_PERMITTED);
    cake_users_release(users);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_its_password_logs_a_user_in),
        cmocka_unit_test(only_an_admin_writes_the_keyspaces_of_the_library),
        cmocka_unit_test(a_user_goes_on_in_the_next_set_while_its_password_stays),
        cmocka_unit_test(errors_name_line_and_cause_and_no_password),
        cmocka_unit_test(users_may_what_their_lines_say_whichever_allocation_fails),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
