#include "command.h"

const command_t doctor_command = {.name = "doctor", .operands = "", .summary = "PLACEHOLDER", .flags = no_flags};
