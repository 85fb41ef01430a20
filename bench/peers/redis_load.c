/* Sends one kind of command to a Redis server, checks every reply, and measures the rate and the latency.
 *
 *   redis-load PID PORT CONNECTIONS PIPELINE SECONDS FIRST COUNT KEYS ELEMENTS WORD...
 *
 * Commands are numbered from FIRST. The program stops after COUNT commands or SECONDS, whichever comes first. In a
 * word, each of three characters stands for a number of ten digits:
 *
 *   @  is a key below KEYS. Any KEYS consecutive commands use every key once, in a scattered order.
 *   #  is an element below ELEMENTS. It advances after every KEYS commands.
 *   !  is the number of the command.
 *
 * The output is the number of commands, the seconds, the CPU seconds of the server's process PID, and the p50 and p99
 * latency of a pipeline in microseconds. The CPU time excludes opening and closing the connections. The program fails
 * if a reply is or contains an error, a null or an empty array. */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define DIGITS          10
#define CONNECTIONS_MAX 1024
#define REQUEST_MAX     65536
#define LINE_BYTES      128
#define SCATTER         1000003u /* This prime must not divide KEYS. */

typedef struct {
    int fd;
    double sent_at;
    uint64_t values_due; /* This counts the missing replies and the missing elements of their arrays. */
    size_t bytes_due;    /* This counts the missing bytes of a bulk string. */
    char line[LINE_BYTES];
    size_t line_len;
} load_connection_t;

typedef struct {
    uint64_t pipeline;
    uint64_t next;
    uint64_t end;
    uint64_t keys;
    uint64_t elements;
    double deadline;
    char command[REQUEST_MAX]; /* Each placeholder is followed by space for its other digits. */
    size_t command_len;
    size_t placeholders[LINE_BYTES];
    size_t placeholder_count;
    double *latencies;
    size_t latency_count;
} command_load_t;

static void check(bool is_right, const char *problem)
{
    if (is_right)
        return;
    fprintf(stderr, "redis-load: %s\n", problem);
    exit(1);
}

static double seconds(clockid_t clock)
{
    struct timespec now;
    check(clock_gettime(clock, &now) == 0, "the server has exited");
    return (double)now.tv_sec + (double)now.tv_nsec * 1e-9;
}

/* Work that the server defers, such as a snapshot, belongs to the run that caused it. */
static double cpu_when_idle(clockid_t server)
{
    double before, after = seconds(server);
    int tries = 500;
    do {
        before = after;
        usleep(10000);
        after = seconds(server);
    } while (after - before > 0.001 && --tries > 0);
    return after;
}

static void encode_command(command_load_t *load, char **words, int count)
{
    char *out = load->command + sprintf(load->command, "*%d\r\n", count);
    for (int i = 0; i < count; i++) {
        size_t len = 0;
        for (const char *at = words[i]; *at != '\0'; at++)
            len += strchr("@#!", *at) != NULL ? DIGITS : 1;
        check(((size_t)(out - load->command) + len + 32) * load->pipeline < REQUEST_MAX, "the pipeline is too long");
        out += sprintf(out, "$%zu\r\n", len);
        for (const char *at = words[i]; *at != '\0'; at++) {
            *out++ = *at;
            if (strchr("@#!", *at) == NULL)
                continue;
            check(load->placeholder_count < LINE_BYTES, "the command has too many placeholders");
            load->placeholders[load->placeholder_count++] = (size_t)(out - 1 - load->command);
            out += DIGITS - 1;
        }
        out += sprintf(out, "\r\n");
    }
    load->command_len = (size_t)(out - load->command);
}

static void write_command(const command_load_t *load, uint64_t number, char *out)
{
    uint64_t key = number;
    memcpy(out, load->command, load->command_len);
    for (size_t i = 0; i < load->placeholder_count; i++) {
        char *at = out + load->placeholders[i];
        uint64_t value = *at == '#' ? number / load->keys % load->elements : number;
        if (*at == '@') {
            value = key * SCATTER % load->keys;
            key += 1009;
        }
        for (int digit = DIGITS - 1; digit >= 0; digit--, value /= 10)
            at[digit] = (char)('0' + value % 10);
    }
}

/* Returns false if the run is over. */
static bool send_pipeline(command_load_t *load, load_connection_t *connection)
{
    char request[REQUEST_MAX];
    size_t len = 0;
    connection->sent_at = seconds(CLOCK_MONOTONIC);
    if (load->next == load->end || connection->sent_at >= load->deadline)
        return false;
    for (; connection->values_due < load->pipeline && load->next < load->end; connection->values_due++) {
        write_command(load, load->next++, request + len);
        len += load->command_len;
    }
    check(send(connection->fd, request, len, MSG_NOSIGNAL) == (ssize_t)len, "cannot send to the server");
    return true;
}

static void parse_line(load_connection_t *connection)
{
    const char *line = connection->line;
    connection->line[connection->line_len] = '\0';
    connection->line_len = 0;
    const long number = atol(line + 1);
    check(line[0] == '+' || line[0] == ':' || ((line[0] == '$' || line[0] == '*') && number > 0), line);
    if (line[0] == '$') {
        connection->bytes_due = (size_t)number + 2;
        return;
    }
    connection->values_due += line[0] == '*' ? (uint64_t)number : 0;
    connection->values_due--;
}

static void receive_replies(load_connection_t *connection)
{
    char bytes[65536];
    const ssize_t got = recv(connection->fd, bytes, sizeof bytes, 0);
    check(got > 0, "the server has closed the connection");
    for (size_t at = 0; at < (size_t)got;) {
        if (connection->bytes_due > 0) {
            const size_t skipped = connection->bytes_due < (size_t)got - at ? connection->bytes_due : (size_t)got - at;
            at += skipped;
            connection->bytes_due -= skipped;
            connection->values_due -= connection->bytes_due == 0;
        } else if (bytes[at++] == '\n') {
            parse_line(connection);
        } else if (connection->line_len < LINE_BYTES - 1) {
            connection->line[connection->line_len++] = bytes[at - 1];
        }
    }
}

/* The PING makes the server accept the connection before the clock starts. */
static void connection_open(load_connection_t *connection, uint16_t port, int epoll_fd)
{
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = connection};
    const int fd = socket(AF_INET, SOCK_STREAM, 0), one = 1;
    check(fd >= 0 && connect(fd, (struct sockaddr *)&addr, sizeof addr) == 0, "cannot connect to the server");
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    check(epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) == 0, "epoll_ctl has failed");
    check(send(fd, "PING\r\n", 6, MSG_NOSIGNAL) == 6, "cannot send to the server");
    *connection = (load_connection_t){.fd = fd, .values_due = 1};
    while (connection->values_due > 0)
        receive_replies(connection);
}

static void run(command_load_t *load, load_connection_t *connections, int count, int epoll_fd)
{
    struct epoll_event events[CONNECTIONS_MAX];
    int running = 0;
    for (int i = 0; i < count; i++)
        running += send_pipeline(load, &connections[i]);
    while (running > 0) {
        const int ready = epoll_wait(epoll_fd, events, CONNECTIONS_MAX, 60000);
        check(ready > 0, "the server does not reply");
        for (int i = 0; i < ready; i++) {
            load_connection_t *connection = events[i].data.ptr;
            receive_replies(connection);
            if (connection->values_due > 0)
                continue;
            load->latencies[load->latency_count++] = seconds(CLOCK_MONOTONIC) - connection->sent_at;
            running -= !send_pipeline(load, connection);
        }
    }
}

static int compare_doubles(const void *left, const void *right)
{
    const double a = *(const double *)left, b = *(const double *)right;
    return (a > b) - (a < b);
}

int main(int argc, char **argv)
{
    check(argc > 10, "usage: redis-load PID PORT CONNECTIONS PIPELINE SECONDS FIRST COUNT KEYS ELEMENTS WORD...");
    const int count = atoi(argv[3]), epoll_fd = epoll_create1(0);
    const uint64_t first = strtoull(argv[6], NULL, 10), commands = strtoull(argv[7], NULL, 10);
    load_connection_t connections[CONNECTIONS_MAX];
    command_load_t load = {.pipeline = strtoull(argv[4], NULL, 10), .next = first, .end = first + commands};
    load.keys = strtoull(argv[8], NULL, 10);
    load.elements = strtoull(argv[9], NULL, 10);
    check(count > 0 && count <= CONNECTIONS_MAX && load.pipeline > 0 && commands > 0 && load.keys > 0 &&
              load.elements > 0,
          "a count is out of range");
    load.latencies = calloc(commands / load.pipeline + 1, sizeof *load.latencies);
    check(load.latencies != NULL, "out of memory");
    clockid_t server;
    check(clock_getcpuclockid(atoi(argv[1]), &server) == 0, "the server has exited");
    encode_command(&load, argv + 10, argc - 10);
    for (int i = 0; i < count; i++)
        connection_open(&connections[i], (uint16_t)atoi(argv[2]), epoll_fd);
    const double cpu_before = seconds(server), began = seconds(CLOCK_MONOTONIC);
    load.deadline = began + atof(argv[5]);
    run(&load, connections, count, epoll_fd);
    const double elapsed = seconds(CLOCK_MONOTONIC) - began, cpu = cpu_when_idle(server) - cpu_before;
    qsort(load.latencies, load.latency_count, sizeof *load.latencies, compare_doubles);
    printf("%llu %.6f %.6f %.1f %.1f\n", (unsigned long long)(load.next - first), elapsed, cpu,
           load.latencies[load.latency_count / 2] * 1e6, load.latencies[load.latency_count * 99 / 100] * 1e6);
    free(load.latencies);
    return 0;
}
