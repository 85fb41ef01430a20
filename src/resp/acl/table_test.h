/* table_test.h applies rules that are written as one line, for the tests and the fuzz target of this module. */
#ifndef CAKE_RESP_ACL_TABLE_TEST_H
#define CAKE_RESP_ACL_TABLE_TEST_H

#include "resp/acl/check.h"
#include "resp/acl/replies.h"
#include "resp/acl/rules.h"
#include "resp/commands/registry.h"
#include "resp/server/server.h"

typedef struct {
    cake_slice_t words[CAKE__ACL_WORDS_MAX];
    size_t count;
} line_t;

typedef struct {
    const cake_alloc_t *alloc;
    cake__acl_set_t *set;
    cake__acl_edit_t edit;
    cake__acl_outcome_t outcome;
    uint64_t now_ms;
} editor_t;

static inline cake__command_table_t *all_commands(void)
{
    static cake__command_table_t table;
    if (table.count == 0) {
        cake__command_table_add(&table, cake__data_commands);
        cake__command_table_add(&table, cake__server_commands);
    }
    return &table;
}

static inline void split_line(cake_slice_t text, line_t *out)
{
    for (out->count = 0; out->count < CAKE__ACL_WORDS_MAX && cake__acl_next_word(&text, &out->words[out->count]);)
        out->count++;
}

/* Returns false, and keeps the set, if the change is refused. */
static inline bool edit_users(editor_t *editor, cake__acl_verb_t verb, cake_slice_t text)
{
    line_t line;
    cake__buf_t bytes = {.alloc = editor->alloc};
    cake__acl_set_t *set = NULL;
    cake__acl_edit_t edit = editor->edit;
    split_line(text, &line);
    edit.verb = verb;
    edit.words = line.words;
    edit.count = line.count;
    edit.commands = all_commands();
    if (cake__acl_apply(editor->set, &edit, cake__acl_revision(editor->set) + 1, editor->now_ms, &bytes,
                        &editor->outcome)) {
        CAKE_ASSERT(cake__acl_set_decode(cake__buf_slice(&bytes), &cake__libc_alloc, &set) == 0);
        cake__acl_set_release(editor->set);
        editor->set = set;
    }
    cake__buf_free(&bytes);
    return set != NULL;
}

/* Returns whether the line of ACL LIST recreates the user exactly. */
static inline bool listing_recreates(const cake__acl_user_t *user)
{
    editor_t editor = {.alloc = &cake__libc_alloc, .edit.has_file_admin = true};
    cake__buf_t text = {.alloc = editor.alloc};
    cake__acl_user_t renamed = *user;
    renamed.name = cake__slice_str("copy");
    cake__acl_put_line(&text, &renamed);
    const size_t skipped = strlen("user ");
    bool is_equal = edit_users(&editor, CAKE__ACL_SET_USER, cake__slice(text.data + skipped, text.len - skipped));
    const cake__acl_user_t *copy = cake__acl_find(editor.set, renamed.name);
    is_equal = is_equal && copy->is_on == user->is_on && copy->needs_no_password == user->needs_no_password &&
               cake__slice_equal(copy->passwords, user->passwords) &&
               cake__slice_equal(copy->permissions, user->permissions);
    cake__acl_set_release(editor.set);
    cake__buf_free(&text);
    return is_equal;
}

#endif
