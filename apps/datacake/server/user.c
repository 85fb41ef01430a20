/* user.c: `datacake user`: makes, changes or removes one line of a file of users. All other lines stay. The new text is
 * parsed before it takes the place of the old one, so a server never finds half a file, or one that it refuses. */
#include "command.h"
#include "input/users_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <unistd.h>

#define RANDOM_BYTES   16u /* of a password that is made here */
#define PASSWORD_LEAST 16u /* bytes of one that somebody chose */

static const flag_t flags[] = {
    {"new-password", NULL, "Generates a new password for an existing user."},
    {"password", "FILE",
     "Reads the password from FILE instead of generating one. Use - for standard input. The password must have at "
     "least 16 characters and should be random."},
    {"remove", NULL, "Removes the user."},
    {NULL, NULL, NULL},
};

typedef struct edit {
    const args_t *args;
    const char *name;
    char path[PATH_MAX]; /* behind its links */
    int directory;       /* locked: two commands at once would lose a change */
    struct stat info;    /* st_mode 0: there is no file yet */
    text_t before, after;
    const char *line, *line_end; /* the user's in `before`, without its newline; else both at the end */
    char password[CAKE_PASSWORD_MAX + 1];
    char hash[CAKE_PASSWORD_HASH_MAX]; /* empty: the password stays */
} edit_t;

static int fail_file(const edit_t *edit, const char *why)
{
    return fail(edit->args, EXIT_OTHER, "%s: %s", edit->args->operands[0], why);
}

/* ---- the file as it is ------------------------------------------------------------------------------------------- */

static int read_file(edit_t *edit)
{
    char message[PLAIN_MESSAGE_MAX], parent[PATH_MAX];
    const char *given = edit->args->operands[0];
    if (realpath(given, edit->path) == NULL) {
        if (errno != ENOENT)
            return fail_file(edit, strerror(errno));
        snprintf(edit->path, sizeof(edit->path), "%s", given);
    }
    memcpy(parent, edit->path, sizeof(parent));
    edit->directory = open(dirname(parent), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (edit->directory < 0)
        return fail_file(edit, strerror(errno));
    (void)flock(edit->directory, LOCK_EX); /* not every file system has locks */
    if (stat(edit->path, &edit->info) != 0)
        return errno == ENOENT ? 0 : fail_file(edit, strerror(errno));
    if (!S_ISREG(edit->info.st_mode))
        return fail_file(edit, "not a regular file");
    return plain_read_file(edit->path, USERS_FILE_MAX, &edit->before, message) == 0 ? 0 : fail_file(edit, message);
}

static int find_line(edit_t *edit)
{
    char message[CAKE_USERS_MESSAGE_MAX];
    cake_users_t *users;
    if (edit->before.len == 0 || edit->before.data[edit->before.len - 1] != '\n')
        text_add(&edit->before, edit->before.len == 0 ? "# Users for datacake serve --users.\n" : "\n");
    if (edit->before.failed)
        return fail_file(edit, cake_strerror(CAKE_ENOMEM));
    int err = cake_users_parse((cake_slice_t){edit->before.data, edit->before.len}, NULL, &users, message);
    if (err != 0 && err != CAKE_ENOTFOUND)
        return fail(edit->args, EXIT_USAGE, "%s: %s", edit->args->operands[0], message);
    const cake_user_t *user = err == 0 ? cake_users_find(users, cake_slice_str(edit->name)) : NULL;
    edit->line = edit->before.data + (user == NULL ? edit->before.len : 0);
    for (size_t number = 1; user != NULL && number < cake_user_line(user); number++)
        edit->line += strcspn(edit->line, "\n") + 1;
    edit->line_end = edit->line + strcspn(edit->line, "\n");
    cake_users_release(users);
    return 0;
}

/* The first word of the user's line that begins so, or the line's end. */
static const char *find_word(const edit_t *edit, const char *start)
{
    for (const char *at = edit->line; at < edit->line_end; at++)
        if (plain_space(at) > 0 && strncasecmp(at + plain_space(at), start, strlen(start)) == 0)
            return at + plain_space(at);
    return edit->line_end;
}

/* ---- the file as it will be -------------------------------------------------------------------------------------- */

static int make_password(edit_t *edit)
{
    const char *path = args_value(edit->args, "password", NULL);
    char message[PLAIN_MESSAGE_MAX];
    uint8_t random[CAKE_PASSWORD_SALT_LEN + RANDOM_BYTES];
    if (getrandom(random, sizeof(random), 0) != (ssize_t)sizeof(random))
        return fail(edit->args, EXIT_OTHER, "cannot get random bytes from the system: %s", strerror(errno));
    for (size_t i = 0; i < RANDOM_BYTES; i++)
        snprintf(edit->password + 2 * i, 3, "%02x", random[CAKE_PASSWORD_SALT_LEN + i]);
    if (path != NULL && password_read(path, edit->password, message) != 0)
        return fail(edit->args, EXIT_USAGE, "--password FILE: %s", message);
    if (strlen(edit->password) < PASSWORD_LEAST)
        return fail(edit->args, EXIT_USAGE,
                    "the password must have at least %u characters; omit --password to generate one", PASSWORD_LEAST);
    int err = cake_password_hash(cake_slice_str(edit->password), random, edit->hash);
    return err == 0 ? 0 : fail(edit->args, EXIT_OTHER, "%s", cake_strerror(err));
}

static void write_line(edit_t *edit)
{
    const args_t *args = edit->args;
    const int hash_len = CAKE_PASSWORD_HASH_MAX - 1;
    const char *old_hash = find_word(edit, "sha256:"), *comment = find_word(edit, "#");
    const char *hash = edit->hash[0] != 0 ? edit->hash : old_hash;
    if (args->operand_count == 2) {
        text_printf(&edit->after, "%.*s%s%.*s\n", (int)(old_hash - edit->line), edit->line, hash,
                    (int)(edit->line_end - old_hash) - hash_len, old_hash + hash_len);
        return;
    }
    text_printf(&edit->after, "%s %.*s", edit->name, hash_len, hash);
    for (size_t i = 2; i < args->operand_count; i++)
        text_printf(&edit->after, " %s", args->operands[i]);
    text_printf(&edit->after, "%s%.*s\n", comment < edit->line_end ? " " : "", (int)(edit->line_end - comment),
                comment);
}

static int make_text(edit_t *edit)
{
    char message[CAKE_USERS_MESSAGE_MAX];
    cake_users_t *users;
    text_append(&edit->after, edit->before.data, (size_t)(edit->line - edit->before.data));
    if (!args_has(edit->args, "remove"))
        write_line(edit);
    text_add(&edit->after, edit->line_end + (*edit->line_end == '\n'));
    if (edit->after.failed)
        return fail_file(edit, cake_strerror(CAKE_ENOMEM));
    int err = cake_users_parse((cake_slice_t){edit->after.data, edit->after.len}, NULL, &users, message);
    cake_users_release(users);
    if (err == CAKE_ENOTFOUND)
        return fail(edit->args, EXIT_USAGE,
                    "cannot remove %s, the last user; a users file must contain at least one user", edit->name);
    return err == 0
               ? 0
               : fail(edit->args, EXIT_USAGE, "nothing was changed, because the file would be invalid: %s", message);
}

/* The server may run as somebody else than this command: the file keeps its owner and its mode. A password that cannot
 * be shown is not set. */
static int write_file(edit_t *edit)
{
    char draft[PATH_MAX + 8];
    snprintf(draft, sizeof(draft), "%s.XXXXXX", edit->path);
    int file = mkostemp(draft, O_CLOEXEC);
    if (file < 0)
        return fail_file(edit, strerror(errno));
    bool is_shown = edit->hash[0] != 0 && !args_has(edit->args, "password");
    errno = ENOSPC; /* of a short write */
    bool is_done =
        (edit->info.st_mode == 0 ||
         (fchown(file, edit->info.st_uid, edit->info.st_gid) == 0 && fchmod(file, edit->info.st_mode & 0777) == 0)) &&
        write(file, edit->after.data, edit->after.len) == (ssize_t)edit->after.len && fsync(file) == 0 &&
        (!is_shown || (printf("%s\n", edit->password) > 0 && fflush(stdout) == 0)) && rename(draft, edit->path) == 0;
    int status = is_done ? 0 : fail(edit->args, EXIT_OTHER, "%s was not changed: %s", edit->path, strerror(errno));
    close(file);
    if (is_done)
        (void)fsync(edit->directory);
    else
        unlink(draft);
    return status;
}

/* ---- the command ------------------------------------------------------------------------------------------------- */

static int check_words(const args_t *args)
{
    for (size_t i = 1; i < args->operand_count; i++) {
        const char *word = args->operands[i];
        bool is_word = word[0] != 0 && word[0] != '#' && is_utf8_name(word, strlen(word));
        for (const char *at = word; is_word && *at != 0; at++)
            is_word = plain_space(at) == 0;
        if (!is_word)
            return fail(args, EXIT_USAGE,
                        "each name, right or limit must be one word that does not start with #; write a space as %%20");
    }
    if (args_has(args, "remove") &&
        (args->operand_count > 2 || args_has(args, "password") || args_has(args, "new-password")))
        return fail(args, EXIT_USAGE, "--remove accepts only FILE and NAME, without rights or password flags");
    return 0;
}

static int change(edit_t *edit)
{
    const args_t *args = edit->args;
    bool is_new = edit->line == edit->line_end;
    bool sets_password = is_new || args_has(args, "new-password") || args_has(args, "password");
    if (is_new && args->operand_count == 2)
        return fail(args, EXIT_NOT_FOUND,
                    "there is no user %s in %s; to create the user, add its rights: read, write or admin", edit->name,
                    args->operands[0]);
    if (!sets_password && args->operand_count == 2 && !args_has(args, "remove"))
        return fail(args, EXIT_USAGE, "nothing to change for %s; specify new rights, --new-password or --remove",
                    edit->name);
    int status = sets_password ? make_password(edit) : 0;
    if (status == 0)
        status = make_text(edit);
    return status != 0 ? status : write_file(edit);
}

static int run_user(const args_t *args)
{
    edit_t edit = {.args = args, .name = args->operands[1], .directory = -1};
    int status = check_words(args);
    if (status == 0)
        status = read_file(&edit);
    if (status == 0)
        status = find_line(&edit);
    if (status == 0)
        status = change(&edit);
    if (edit.directory >= 0)
        close(edit.directory);
    text_free(&edit.before);
    text_free(&edit.after);
    explicit_bzero(edit.password, sizeof(edit.password));
    return status;
}

const command_t user_command = {
    .name = "user",
    .operands = "FILE NAME [read] [write] [admin] [keyspace=NAME]... [prefix=TEXT]...",
    .least = 2,
    .most = 2 + 3 + CAKE_USER_LIMITS_MAX,
    .summary = "create, change or remove a user",
    .details = "Edits FILE, the users file for datacake serve --users, and creates it if necessary. The rights are\n"
               "read, write and admin. The limits keyspace=NAME and prefix=TEXT restrict the user to those keyspaces\n"
               "and key prefixes.\n\n"
               "The password of a new user is printed once on standard output and cannot be shown again. An existing\n"
               "user keeps the password, and the given rights and limits replace the old ones. To apply a change,\n"
               "copy the file to every node and send each node SIGHUP.",
    .flags = flags,
    .run = run_user,
};
