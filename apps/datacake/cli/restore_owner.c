#include "cli/restore_owner.h"

#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <openssl/rand.h>
#include <xxhash.h>

#define MACHINE_DIGITS 16u

/* Returns the socket, or -1. */
static int bind_name(const char *id)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path + 1, sizeof address.sun_path - 1, "datacake-restore-%.32s", id);
    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || bind(fd, (const struct sockaddr *)&address, sizeof address) == 0)
        return fd;
    close(fd);
    return -1;
}

static bool hash_machine(unsigned long long *hash)
{
    char boot[64];
    struct stat network;
    FILE *file = fopen("/proc/sys/kernel/random/boot_id", "re");
    if (file == NULL)
        return false;
    const bool is_known = fgets(boot, sizeof boot, file) != NULL && stat("/proc/self/ns/net", &network) == 0;
    fclose(file);
    if (is_known)
        *hash = XXH64(boot, strlen(boot), network.st_ino);
    return is_known;
}

/* Without a socket, the ID names a random machine, so that no other restore takes the free name for a proof. */
bool owner_open(restore_owner_t *owner)
{
    unsigned long long numbers[2], machine;
    if (RAND_bytes((unsigned char *)numbers, sizeof numbers) != 1)
        return false;
    if (hash_machine(&machine)) {
        snprintf(owner->id, sizeof owner->id, "%016llx%016llx", machine, numbers[1]);
        owner->socket = bind_name(owner->id);
        owner->is_bound = owner->socket >= 0;
    }
    if (!owner->is_bound)
        snprintf(owner->id, sizeof owner->id, "%016llx%016llx", numbers[0], numbers[1]);
    return true;
}

void owner_close(restore_owner_t *owner)
{
    if (owner->is_bound)
        close(owner->socket);
}

bool owner_has_exited(const restore_owner_t *self, const char *id)
{
    const int fd = strncmp(id, self->id, MACHINE_DIGITS) == 0 ? bind_name(id) : -1;
    if (fd >= 0)
        close(fd);
    return fd >= 0;
}
