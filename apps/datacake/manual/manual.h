/* manual.h: man pages and completion for shells, written from the tables that `datacake help` prints. */
#ifndef DATACAKE_APP_MANUAL_H
#define DATACAKE_APP_MANUAL_H

#include "command.h"

#include <stdio.h>

void man_overview(FILE *out);
void man_command(FILE *out, const command_t *command);

void completion_bash(FILE *out);
void completion_zsh(FILE *out);

#endif
