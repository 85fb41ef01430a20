/* What one writer has to wait for on this machine, whatever the program: three processes get a message, each writes a
 * page over another and syncs it, and two of them are awaited. The writer is in the first one.
 *
 *   bench-majority [DIR]
 *       With DIR it prints "ready", reads lines "WAY - 1 SECONDS -", and answers each as bench-registers does.
 *
 *   direct   the thread that reads the socket syncs: the least that there is
 *   handed   it hands that to another, as a program must whose loop never blocks */
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "bench.h"

#define PROCESSES     3
#define MESSAGE_BYTES 512u
#define PAGE_BYTES    4096u

enum { DIRECT, HANDED, WAYS };

static const char *const ways[WAYS] = {"direct", "handed"};

/* Each byte comes back once it has been synced for. */
typedef struct line {
    int near, far;
    uint64_t sent, answered;
} line_t;

static int file; /* of this process */

static void must(bool holds, const char *what)
{
    check(holds ? 0 : CAKE_EIO, what);
}

static line_t line_to_a_thread(void)
{
    int ends[2];
    must(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0, "a pair of sockets");
    return (line_t){.near = ends[0], .far = ends[1]};
}

static line_t line_by_tcp(void)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct sockaddr *any = (struct sockaddr *)&address;
    socklen_t len = sizeof address;
    const int listener = socket(AF_INET, SOCK_STREAM, 0), near = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    must(listener >= 0 && near >= 0 && bind(listener, any, len) == 0 && listen(listener, 1) == 0 &&
             getsockname(listener, any, &len) == 0 && connect(near, any, len) == 0,
         "a connection");
    const int far = accept(listener, NULL, NULL);
    must(far >= 0 && setsockopt(near, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0 &&
             setsockopt(far, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0,
         "its other end");
    close(listener);
    return (line_t){.near = near, .far = far};
}

/* One sync for all messages that have come meanwhile. */
static void *serve(void *arg)
{
    const line_t *line = arg;
    char bytes[16 * PAGE_BYTES] = {0};
    for (ssize_t len; (len = read(line->far, bytes, sizeof bytes)) > 0;) {
        must(pwrite(file, bytes, PAGE_BYTES, 0) == PAGE_BYTES && fdatasync(file) == 0, "a sync");
        must(write(line->far, bytes, (size_t)len) == len, "an answer");
    }
    return NULL;
}

static void serve_by_a_thread(line_t *line)
{
    pthread_t thread;
    must(pthread_create(&thread, NULL, serve, line) == 0 && pthread_detach(thread) == 0, "a thread");
}

static void open_file(const char *dir)
{
    char path[1024];
    snprintf(path, sizeof path, "%s/majority-XXXXXX", dir);
    file = mkstemp(path);
    must(file >= 0 && unlink(path) == 0, "a file");
}

/* Until the first process ends. */
static void be_another(line_t lines[WAYS])
{
    static line_t inner;
    char bytes[16 * PAGE_BYTES];
    inner = line_to_a_thread();
    serve_by_a_thread(&lines[DIRECT]);
    serve_by_a_thread(&inner);
    struct pollfd ends[] = {{lines[HANDED].far, POLLIN, 0}, {inner.near, POLLIN, 0}};
    while (poll(ends, 2, -1) > 0) {
        const int from = ends[0].revents == 0;
        const ssize_t len = read(ends[from].fd, bytes, sizeof bytes);
        if (len <= 0 || write(ends[!from].fd, bytes, (size_t)len) != len)
            return;
    }
}

static void await(line_t *const lines[PROCESSES], int wanted)
{
    char bytes[16 * PAGE_BYTES];
    struct pollfd ends[PROCESSES];
    for (int i = 0; i < PROCESSES; i++)
        ends[i] = (struct pollfd){lines[i]->near, POLLIN, 0};
    for (;;) {
        int done = 0;
        for (int i = 0; i < PROCESSES; i++) {
            const ssize_t len = ends[i].revents == 0 ? 0 : read(ends[i].fd, bytes, sizeof bytes);
            must(len > 0 || ends[i].revents == 0, "an answer");
            lines[i]->answered += (uint64_t)len;
            done += lines[i]->answered == lines[i]->sent;
        }
        if (done >= wanted)
            return;
        must(poll(ends, PROCESSES, -1) > 0, "a wait");
    }
}

static void measure(line_t *const lines[PROCESSES], const char *way, double length_s)
{
    static const char message[MESSAGE_BYTES];
    const double began_s = seconds();
    unsigned long done = 0;
    for (; done == 0 || seconds() < began_s + length_s; done++) {
        for (int i = PROCESSES - 1; i >= 0; i--) {
            must(write(lines[i]->near, message, sizeof message) == sizeof message, "a message");
            lines[i]->sent += sizeof message;
        }
        await(lines, PROCESSES / 2 + 1);
    }
    printf("row majority 3 - %s - 1 %.0f 0 %lu 0\n", way, (double)done / (seconds() - began_s), done);
    await(lines, PROCESSES);
}

int main(int argc, char **argv)
{
    static line_t own, others[PROCESSES][WAYS];
    const char *dir = argc > 1 ? argv[1] : ".";
    for (int i = 1; i < PROCESSES; i++) {
        for (int way = 0; way < WAYS; way++)
            others[i][way] = line_by_tcp();
        const pid_t child = fork();
        must(child >= 0, "a process");
        if (child == 0) {
            for (int before = 1; before <= i; before++)
                close(others[before][HANDED].near);
            open_file(dir);
            be_another(others[i]);
            _exit(0);
        }
        for (int way = 0; way < WAYS; way++)
            close(others[i][way].far);
    }
    open_file(dir);
    own = line_to_a_thread();
    serve_by_a_thread(&own);
    setvbuf(stdout, NULL, _IOLBF, 0);
    line_t *const lines[WAYS][PROCESSES] = {{&own, &others[1][DIRECT], &others[2][DIRECT]},
                                            {&own, &others[1][HANDED], &others[2][HANDED]}};
    for (int way = 0; argc == 1 && way < WAYS; way++)
        measure(lines[way], ways[way], 1);
    if (argc > 1)
        puts("ready");
    for (char text[128], way[8], length[16]; argc > 1 && fgets(text, sizeof text, stdin) != NULL;)
        if (sscanf(text, "%7s %*s %*s %15s", way, length) == 2)
            measure(lines[strcmp(way, ways[HANDED]) == 0], way, strtod(length, NULL));
    for (int i = 1; i < PROCESSES; i++)
        close(others[i][HANDED].near);
    for (int i = 1; i < PROCESSES; i++)
        (void)wait(NULL);
    return 0;
}
