/* completion.c: completion for bash and zsh. What a flag or an operand may be is read from the words of its help. */
#include "manual/manual.h"

#include <string.h>

#define LOWER "abcdefghijklmnopqrstuvwxyz_"

/* What is offered at a place of the command line. */
typedef struct offer {
    enum { NOTHING, WORDS, FILES, DIRECTORIES } kind;
    char words[160]; /* each with a space behind it */
} offer_t;

static void add_word(offer_t *offer, const char *word, size_t len)
{
    size_t used = strlen(offer->words);
    snprintf(offer->words + used, sizeof(offer->words) - used, "%.*s ", (int)len, word);
    offer->kind = WORDS;
}

/* The words of a text that begins like "sqlite, lmdb or memory". */
static offer_t listed(const char *text)
{
    offer_t offer = {0};
    for (size_t len; (len = strspn(text, LOWER)) > 0; text += len + 2) {
        add_word(&offer, text, len);
        if (strncmp(text + len, " or ", 4) == 0) {
            add_word(&offer, text + len + 4, strspn(text + len + 4, LOWER));
            return offer;
        }
        if (strncmp(text + len, ", ", 2) != 0)
            break;
    }
    return (offer_t){0};
}

static offer_t offer_for_value(const flag_t *flag)
{
    if (strcmp(flag->value, "FILE") == 0)
        return (offer_t){.kind = FILES};
    if (strcmp(flag->value, "DIR") == 0)
        return (offer_t){.kind = DIRECTORIES};
    offer_t offer = listed(flag->help);
    const char *colon = strstr(flag->help, ": ");
    return offer.kind == NOTHING && colon != NULL ? listed(colon + 2) : offer;
}

/* Operands that begin in small letters, as "up [N] | down", begin with one of those words. */
static offer_t offer_for_operands(const command_t *command)
{
    const char *text = command->operands;
    offer_t offer = {0};
    if (strspn(text, LOWER) > 0) {
        for (size_t len; (len = strspn(text, LOWER)) > 0; text += len + strcspn(text + len, LOWER))
            add_word(&offer, text, len);
    } else if (strstr(text, "FILE") != NULL || strstr(text, "PROGRAM") != NULL) {
        offer.kind = FILES;
    } else if (strcmp(text, "DIR") == 0 || strcmp(text, "TO") == 0 || strcmp(text, "FROM") == 0) {
        offer.kind = DIRECTORIES;
    }
    return offer;
}

static void bash_offer(FILE *out, offer_t offer)
{
    if (offer.kind == WORDS)
        fprintf(out, " words='%s'", offer.words);
    else if (offer.kind != NOTHING)
        fprintf(out, " names=%s", offer.kind == FILES ? "default" : "dirnames");
    fputs(" ;;\n", out);
}

static void bash_command(FILE *out, const command_t *command)
{
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++) {
        if (flag->value == NULL)
            continue;
        fprintf(out, "    '%s --%s '*)", command->name, flag->name);
        bash_offer(out, offer_for_value(flag));
    }
    fprintf(out, "    '%s '*' -'*) words='", command->name);
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++)
        fprintf(out, "--%s ", flag->name);
    fputs("--help' ;;\n", out);
    offer_t offer = offer_for_operands(command);
    fprintf(out, "    '%s %s'*)", command->name, offer.kind == WORDS ? command->name : "");
    bash_offer(out, offer);
}

/* It needs nothing of the package bash-completion. Bash makes three words of --flag=value. */
void completion_bash(FILE *out, const program_t *program)
{
    fputs("# Completion of datacake for bash, written by: datacake manual\n"
          "_datacake() {\n"
          "    local word=$2 before=${COMP_WORDS[COMP_CWORD - 1]} words='' names=''\n"
          "    [[ $before != = ]] || before=${COMP_WORDS[COMP_CWORD - 2]}\n"
          "    local place=\"${COMP_WORDS[1]} $before $word\"\n"
          "    ((COMP_CWORD > 1)) || place=first\n"
          "    case $place in\n"
          "    first | 'help help '*) words='",
          out);
    for (const command_t *const *command = program->commands; *command != NULL; command++)
        fprintf(out, "%s ", (*command)->name);
    fputs("help --version' ;;\n", out);
    for (const command_t *const *command = program->commands; *command != NULL; command++)
        bash_command(out, *command);
    fputs("    esac\n"
          "    [[ -z $names ]] || compopt -o \"$names\"\n"
          "    mapfile -t COMPREPLY < <(compgen -W \"$words\" -- \"$word\")\n"
          "}\n"
          "complete -F _datacake datacake\n",
          out);
}

/* Within single quotes, and within the fields of _arguments and _describe. */
static void zsh_text(FILE *out, const char *text)
{
    for (; *text != 0; text++) {
        if (*text == '\'')
            fputs("'\\''", out);
        else
            fprintf(out, "%s%c", strchr("[]:\\", *text) != NULL ? "\\" : "", *text);
    }
}

static void zsh_offer(FILE *out, const char *name, offer_t offer)
{
    /* An empty list, since with no action at all zsh would not insert a flag at that place either. */
    static const char *const actions[] = {[NOTHING] = "( )", [FILES] = "_files", [DIRECTORIES] = "_files -/"};
    fputc(':', out);
    zsh_text(out, name);
    if (offer.kind == WORDS)
        fprintf(out, ":(%s)", offer.words);
    else
        fprintf(out, ":%s", actions[offer.kind]);
}

static void zsh_command(FILE *out, const command_t *command)
{
    fprintf(out, "%s) _arguments -S '--help[show the help for this command]'", command->name);
    for (const flag_t *flag = command->flags; flag->name != NULL; flag++) {
        fprintf(out, " \\\n    '*--%s%s[", flag->name, flag->value != NULL ? "=" : "");
        zsh_text(out, flag->help);
        fputc(']', out);
        if (flag->value != NULL)
            zsh_offer(out, flag->value, offer_for_value(flag));
        fputc('\'', out);
    }
    if (command->most > 0) {
        offer_t offer = offer_for_operands(command);
        fputs(offer.kind == WORDS ? " \\\n    '*: :( )' '1" : " \\\n    '*", out);
        zsh_offer(out, command->operands, offer);
        fputc('\'', out);
    }
    fputs(" ;;\n", out);
}

void completion_zsh(FILE *out, const program_t *program)
{
    fputs("#compdef datacake\n"
          "# Completion of datacake for zsh, written by: datacake manual\n"
          "local -a all=(\n",
          out);
    for (const command_t *const *command = program->commands; *command != NULL; command++) {
        fprintf(out, "    '%s:", (*command)->name);
        zsh_text(out, (*command)->summary);
        fputs("'\n", out);
    }
    fputs("    'help:list the commands, or show the help for one'\n"
          ")\n"
          "if ((CURRENT == 2)) || [[ $CURRENT = 3 && $words[2] = help ]]; then\n"
          "    _describe command all\n"
          "    return\n"
          "fi\n"
          "shift words\n"
          "((CURRENT--))\n"
          "case $words[1] in\n",
          out);
    for (const command_t *const *command = program->commands; *command != NULL; command++)
        zsh_command(out, *command);
    fputs("esac\n", out);
}
