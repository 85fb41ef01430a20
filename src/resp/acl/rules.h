/* rules.h computes the set of users (users.h) that results from ACL SETUSER or ACL DELUSER. */
#ifndef CAKE_RESP_ACL_RULES_H
#define CAKE_RESP_ACL_RULES_H

#include "resp/acl/users.h"
#include "resp/commands/table.h"

#define CAKE__ACL_ERROR_MAX 384u
/* The next two limits apply to the arguments of one command. They bound its work on the event loop thread. */
#define CAKE__ACL_WORDS_MAX       1024u
#define CAKE__ACL_WORDS_BYTES_MAX (32u << 10)

/* This revision creates all configured users (file.h). The revisions of the replicated users are far greater. */
#define CAKE__ACL_CONFIGURED 1u

typedef enum cake__acl_verb {
    CAKE__ACL_SET_USER,
    CAKE__ACL_DELETE_USERS,
    CAKE__ACL_DEFINE_USER /* A line of an ACL file adds a user, who starts without rights even if it is "default". */
} cake__acl_verb_t;

typedef struct cake__acl_edit {
    cake__acl_verb_t verb;
    const cake_slice_t *words; /* The words are a name and its rules, or the names to delete. */
    size_t count;
    cake__command_table_t *commands;
    bool has_file;       /* The node has a users file. */
    bool has_file_admin; /* That file defines an administrator. */
    bool opens_channels; /* A new user or selector starts with all channels, as with acl-pubsub-default allchannels. */
    /* Only a definition has the next two strings, which are optional and are described in file.h. */
    const char *denials, *password_rule;
} cake__acl_edit_t;

typedef struct cake__acl_outcome {
    size_t changed;                  /* The edit has changed or deleted this many users. */
    char error[CAKE__ACL_ERROR_MAX]; /* Unless it is empty, this text is the error reply. It never quotes a password. */
} cake__acl_outcome_t;

/* Appends the encoding of the new set to `out`. Returns false if the outcome has an error. */
bool cake__acl_apply(const cake__acl_set_t *set, const cake__acl_edit_t *edit, uint64_t revision, uint64_t now_ms,
                     cake__buf_t *out, cake__acl_outcome_t *outcome);
/* Returns whether the rule adds or removes one password. */
bool cake__acl_is_password_rule(cake_slice_t rule);
/* Returns whether the rule is "max-staleness=MILLISECONDS". */
bool cake__acl_is_staleness_rule(cake_slice_t rule);
/* Stores an error in the outcome, and returns false. */
bool cake__acl_fail(cake__acl_outcome_t *outcome, const char *format, ...) CAKE_PRINTF(2, 3);

#endif
