/* man.c: the man pages, in the macros of man(7). */
#include "manual/manual.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <datacake/base.h>

#define LINE_BYTES 50 /* a line ends at the next space; roff fills them again, and checkers want none above 80 */

/* Without escapes roff would print hyphens and quotes that no shell takes when they are copied. */
static int print_character(FILE *out, char c)
{
    static const char special[] = "\\-'`~^";
    static const char *const escapes[] = {"\\e", "\\-", "\\(aq", "\\(ga", "\\(ti", "\\(ha"};
    const char *found = strchr(special, c);
    return found != NULL ? fprintf(out, "%s", escapes[found - special]) : fprintf(out, "%c", c);
}

static void print_word(FILE *out, const char *word)
{
    while (*word != 0)
        print_character(out, *word++);
}

static void print_lines(FILE *out, const char *text)
{
    int column = 0;
    for (; *text != 0; text++) {
        if (*text == '\n' || (*text == ' ' && column > LINE_BYTES)) {
            fputs(*text == '\n' && column == 0 ? ".PP\n" : "\n", out); /* An empty line starts a paragraph. */
            column = 0;
            continue;
        }
        if (column == 0 && *text == '.') /* it would be a request */
            fputs("\\&", out);
        column += print_character(out, *text);
    }
    fputc('\n', out);
}

/* With SOURCE_DATE_EPOCH two builds of a package have the same bytes. */
static void print_head(FILE *out, const char *name, const char *summary)
{
    const char *epoch = getenv("SOURCE_DATE_EPOCH");
    uint64_t seconds;
    time_t when = epoch != NULL && parse_number(epoch, 0, UINT32_MAX, &seconds) == 0 ? (time_t)seconds : time(NULL);
    struct tm day;
    char date[16];
    strftime(date, sizeof(date), "%Y-%m-%d", gmtime_r(&when, &day));
    fputs(*name != 0 ? ".TH DATACAKE-" : ".TH DATACAKE", out);
    for (const char *c = name; *c != 0; c++)
        fputc(*c - 'a' + 'A', out);
    fprintf(out, " 1 %s \"datacake %s\" \"Datacake Manual\"\n.nh\n.ad l\n", date, cake_version());
    fprintf(out, ".SH NAME\ndatacake%s%s \\-\n", *name != 0 ? "\\-" : "", name);
    print_lines(out, summary);
}

void man_overview(FILE *out, const program_t *program)
{
    print_head(out, "", "server and command-line client for a replicated key-value store");
    fputs(".SH SYNOPSIS\n.B datacake\nCOMMAND ...\n.br\n.B datacake help\n[COMMAND]\n.br\n.B datacake \\-\\-version\n"
          ".SH COMMANDS\n",
          out);
    for (const command_t *const *command = program->commands; *command != NULL; command++) {
        fprintf(out, ".TP\n.BR datacake\\-%s (1)\n", (*command)->name);
        print_lines(out, (*command)->summary);
    }
    fputs(".SH EXIT STATUS\n", out);
    print_lines(out, program->exit_status_help);
}

void man_command(FILE *out, const command_t *command)
{
    print_head(out, command->name, command->summary);
    fprintf(out, ".SH SYNOPSIS\n.B datacake %s\n", command->name);
    if (*command->operands != 0)
        print_lines(out, command->operands);
    if (command->flags[0].name != NULL)
        fputs("[flags]\n", out);
    if (command->details != NULL) {
        fputs(".SH DESCRIPTION\n", out);
        print_lines(out, command->details);
    }
    if (command->flags[0].name != NULL)
        fputs(".SH OPTIONS\n", out);
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++) {
        char help[FLAG_HELP_MAX];
        flag_describe(flag, help);
        fputs(".TP\n\\fB\\-\\-", out);
        print_word(out, flag->name);
        if (flag->value != NULL) {
            fputs(" \\fI", out);
            print_word(out, flag->value);
        }
        fputs("\\fR\n", out);
        print_lines(out, help);
    }
    fputs(".SH SEE ALSO\n.BR datacake (1)\n", out);
}
