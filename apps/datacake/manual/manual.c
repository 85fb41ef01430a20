/* manual.c: `datacake manual DIR`: puts each file where man and the shells look for it below a `share` directory. */
#include "manual/manual.h"

#include <errno.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>

/* Makes the directories that lead to it, too. If one cannot be made, fopen tells. */
static FILE *create(char *path)
{
    for (char *slash = strchr(path + 1, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        (void)mkdir(path, 0777);
        *slash = '/';
    }
    return fopen(path, "w");
}

/* The file has what `print` prints, or else the page of `command`. */
static int write_file(const args_t *args, const program_t *program, const char *name,
                      void (*print)(FILE *, const program_t *), const command_t *command)
{
    char path[PATH_MAX];
    if (snprintf(path, sizeof(path), "%s/%s", args->operands[0], name) >= (int)sizeof(path))
        return fail(args, EXIT_USAGE, "the directory name is too long");
    FILE *out = create(path);
    if (out == NULL)
        return fail(args, EXIT_OTHER, "cannot write %s: %s", path, strerror(errno));
    if (print != NULL)
        print(out, program);
    else
        man_command(out, command);
    bool has_failed = ferror(out) != 0;
    if (fclose(out) != 0 || has_failed)
        return fail(args, EXIT_OTHER, "cannot write %s: %s", path, strerror(errno));
    return EXIT_DONE;
}

int manual_write(const args_t *args, const program_t *program)
{
    if (*args->operands[0] == 0)
        return fail(args, EXIT_USAGE, "the directory name must not be empty");
    int status = write_file(args, program, "man/man1/datacake.1", man_overview, NULL);
    for (const command_t *const *command = program->commands; status == 0 && *command != NULL; command++) {
        char name[64];
        snprintf(name, sizeof(name), "man/man1/datacake-%s.1", (*command)->name);
        status = write_file(args, program, name, NULL, *command);
    }
    if (status == 0)
        status = write_file(args, program, "bash-completion/completions/datacake", completion_bash, NULL);
    if (status == 0)
        status = write_file(args, program, "zsh/site-functions/_datacake", completion_zsh, NULL);
    return status;
}
