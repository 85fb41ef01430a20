/* main.c: `datacake COMMAND ...`: finds the command, reads its flags, runs it. */
#include "command.h"
#include "common/output.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <datacake/base.h>

static const command_t *find_command(const char *name)
{
    for (size_t i = 0; commands[i] != NULL; i++)
        if (strcmp(commands[i]->name, name) == 0)
            return commands[i];
    return NULL;
}

static void print_overview(FILE *out)
{
    fprintf(out, "usage: datacake COMMAND ...\n\n");
    for (size_t i = 0; commands[i] != NULL; i++)
        fprintf(out, "  %-10s %s\n", commands[i]->name, commands[i]->summary);
    fprintf(out, "  %-10s %s\n  %-10s %s\n\n", "help",
            "show this list, or the help for one command (for example: datacake help serve)", "--version",
            "print the version");
    fprintf(out, "Exit status: %s\n", exit_status_help);
}

static int help(int argc, char **argv)
{
    if (argc < 3 || strcmp(argv[2], "help") == 0) {
        print_overview(stdout);
        return EXIT_DONE;
    }
    const command_t *command = find_command(argv[2]);
    if (command == NULL)
        return fail(NULL, EXIT_USAGE, "unknown command %s; run \"datacake help\" for a list of commands", argv[2]);
    command_help(command);
    return EXIT_DONE;
}

/* Where standard files are closed, as under some supervisors, the first files of our own would get their numbers, and
 * the log would be written into a node's data. What takes their places fails as a closed one does. */
static void hold_standard_files(void)
{
    for (int file = STDIN_FILENO; file <= STDERR_FILENO; file++)
        if (fcntl(file, F_GETFD) < 0)
            (void)open("/dev/null", file == STDIN_FILENO ? O_WRONLY : O_RDONLY);
}

static int run(int argc, char **argv)
{
    if (argc < 2) {
        print_overview(stderr);
        return EXIT_USAGE;
    }
    if (strcmp(argv[1], "help") == 0 || strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "-h") == 0)
        return help(argc, argv);
    if (strcmp(argv[1], "--version") == 0 || strcmp(argv[1], "version") == 0) {
        printf("datacake %s\n", cake_version());
        return EXIT_DONE;
    }
    const command_t *command = find_command(argv[1]);
    if (command == NULL)
        return fail(NULL, EXIT_USAGE, "unknown command %s; run \"datacake help\" for a list of commands", argv[1]);

    args_t args;
    int status = args_parse(&args, command, argc - 1, argv + 1);
    if (status == 0)
        status = command->run(&args);
    args_free(&args);
    return status;
}

int main(int argc, char **argv)
{
    hold_standard_files();
    signal(SIGPIPE, SIG_IGN);
    int status = run(argc, argv);
    errno = EIO; /* where it was an earlier write that failed */
    fflush(stdout);
    if (ferror(stdout) != 0 && status == EXIT_DONE) {
        end_without_reader();
        status = fail(NULL, EXIT_OTHER, "cannot write to standard output: %s", strerror(errno));
    }
    output_end();
    return status;
}
