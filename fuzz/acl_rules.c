/* The input is the arguments of ACL SETUSER, and is also read as an ACL file, an encoded set and encoded permissions.
 * Rules are refused with an error reply, or give a user that ACL LIST describes exactly. */
#include <stdio.h>

#include "resp/acl/file.h"
#include "resp/acl/table_test.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_commands(cake_slice_t permissions, cake_slice_t argument)
{
    static const char *const names[] = {"set", "sort", "config", "psubscribe", "select"};
    for (size_t i = 0; i < CAKE_COUNT_OF(names); i++) {
        const cake_slice_t argv[] = {cake__slice_str(names[i]), argument, cake__slice_str("get"), argument};
        const cake__command_t *command = cake__command_find(all_commands(), argv[0]);
        CAKE_ASSERT(cake__acl_check(permissions, command, argv, CAKE_COUNT_OF(argv)).position < CAKE_COUNT_OF(argv));
    }
}

static void read_as_file(cake_slice_t input)
{
    char text[sizeof "user " + CAKE__ACL_WORDS_MAX];
    cake__acl_outcome_t outcome;
    (void)snprintf(text, sizeof text, "user %.*s", (int)input.len, (const char *)input.data);
    const cake__acl_file_t file = {text, "-set", NULL, cake__server_commands};
    cake__acl_set_release(cake__acl_file_parse(&file, &cake__libc_alloc, &outcome));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const cake_slice_t input = cake__slice(data, size);
    editor_t editor = {.alloc = &cake__libc_alloc};
    cake__acl_set_t *set;
    if (size == 0 || size > CAKE__ACL_WORDS_MAX)
        return 0;
    (void)cake__acl_set_decode(input, editor.alloc, &set);
    cake__acl_set_release(set);
    read_as_file(input);
    check_commands(input, cake__slice_str("key"));
    if (!edit_users(&editor, CAKE__ACL_SET_USER, input)) {
        CAKE_ASSERT(strncmp(editor.outcome.error, "ERR ", 4) == 0);
        return 0;
    }
    check_commands(editor.set->users[0].permissions, input);
    CAKE_ASSERT(listing_recreates(&editor.set->users[0]));
    cake__acl_set_release(editor.set);
    return 0;
}
