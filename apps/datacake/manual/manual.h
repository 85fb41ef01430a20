/* manual.h: man pages and completion for shells, written from the tables that `datacake help` prints. */
#ifndef DATACAKE_APP_MANUAL_H
#define DATACAKE_APP_MANUAL_H

#include "command.h"

#include <stdio.h>

typedef struct program {
    const command_t *const *commands; /* The list ends with NULL. */
    const char *exit_status_help;
} program_t;

/* Runs `datacake manual`, and returns its exit status. */
int manual_write(const args_t *args, const program_t *program);

void man_overview(FILE *out, const program_t *program);
void man_command(FILE *out, const command_t *command);

void completion_bash(FILE *out, const program_t *program);
void completion_zsh(FILE *out, const program_t *program);

#endif
