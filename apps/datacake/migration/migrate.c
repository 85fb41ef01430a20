#include "command.h"

const command_t migrate_command = {.name = "migrate", .operands = "", .summary = "PLACEHOLDER", .flags = no_flags};
