/* Addresses and names, in a network of the test's own: only loopback, no name server, and sockets of version 6 that
 * take nothing of version 4 unless they are told to.
 * ctest: no-tsan: it leaves the machine's network before any thread begins */
#include <arpa/inet.h>
#include <net/if.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include <datacake/uv.h>

#include "base/wait_test.h"
#include "env/env.h"
#include "uv/latch_test.h"

#define PATIENCE_MS 10000u

static bool has_network; /* of its own */

static bool set_up_loopback(void)
{
    struct ifreq lo = {.ifr_name = "lo", .ifr_flags = IFF_UP};
    struct { /* struct in6_ifreq, whose header hides that of netinet */
        struct in6_addr addr;
        uint32_t prefix_len;
        int index;
    } local = {.addr = {{{0xfe, 0x80, [15] = 1}}}, .prefix_len = 64, .index = 1};
    int socket4 = socket(AF_INET, SOCK_DGRAM, 0), socket6 = socket(AF_INET6, SOCK_DGRAM, 0);
    FILE *only = fopen("/proc/sys/net/ipv6/bindv6only", "w");
    bool is_done = only != NULL && fputs("1", only) > 0 && ioctl(socket4, SIOCSIFFLAGS, &lo) == 0 &&
                   ioctl(socket6, SIOCSIFADDR, &local) == 0;
    is_done = only != NULL && fclose(only) == 0 && is_done;
    /* The kernel looks first whether another machine has the address, also here, where there is none. */
    struct sockaddr_in6 ready = {.sin6_family = AF_INET6, .sin6_addr = local.addr, .sin6_scope_id = 1};
    WAIT_UNTIL(!is_done || bind(socket6, (struct sockaddr *)&ready, sizeof ready) == 0);
    close(socket4);
    close(socket6);
    return is_done;
}

typedef struct {
    cake_env_t *env;
    const char *to, *at, *name; /* at: where the answering socket is bound */
    cake_datagram_t *asking, *answering;
    cake_addr_t to_addr, from;
    latch_t done;
    cake_timer_t patience;
    int err;
} exchange_t;

static void give_up(void *arg)
{
    exchange_t *exchange = arg;
    exchange->err = CAKE_ETIMEDOUT;
    latch_open(&exchange->done);
}

static void answer(void *arg, const cake_addr_t *from, const void *data, size_t len)
{
    exchange_t *exchange = arg;
    exchange->from = *from;
    exchange->env->ops->datagram_send(exchange->answering, from, data, len);
}

static void on_answer(void *arg, const cake_addr_t *from, const void *data, size_t len)
{
    exchange_t *exchange = arg;
    (void)data;
    (void)len;
    assert_true(cake_addr_equal(from, &exchange->to_addr));
    latch_open(&exchange->done);
}

static int begin_exchange(void *arg)
{
    exchange_t *exchange = arg;
    const cake_env_ops_t *ops = exchange->env->ops;
    cake_addr_t at, own;
    assert_int_equal(cake_addr_parse(exchange->at, &at), 0);
    assert_int_equal(cake_addr_parse(exchange->to, &exchange->to_addr), 0);
    own = exchange->to_addr;
    assert_int_equal(ops->datagram_open(exchange->env, &at, answer, exchange, &exchange->answering), 0);
    assert_int_equal(ops->datagram_open(exchange->env, &own, on_answer, exchange, &exchange->asking), 0);
    ops->datagram_addr(exchange->answering, &at);
    exchange->to_addr.port = at.port;
    ops->datagram_send(exchange->asking, &exchange->to_addr, "?", 1);
    exchange->patience = CAKE_TIMER_INIT(give_up, exchange);
    cake__timer_arm_ms(exchange->env, &exchange->patience, PATIENCE_MS);
    return 0;
}

static int end_exchange(void *arg)
{
    exchange_t *exchange = arg;
    exchange->env->ops->timer_cancel(exchange->env, &exchange->patience);
    exchange->env->ops->datagram_close(exchange->asking, NULL, NULL);
    exchange->env->ops->datagram_close(exchange->answering, NULL, NULL);
    return 0;
}

/* Over loopback no datagram is lost. */
static void expect_answer(const char *at, const char *to)
{
    exchange_t exchange = {.at = at, .to = to};
    if (!has_network)
        skip();
    assert_int_equal(cake_uv_env_new(NULL, &exchange.env), 0);
    latch_init(&exchange.done, exchange.env);
    assert_int_equal(cake__run_on_loop(exchange.env, begin_exchange, &exchange), 0);
    latch_wait(&exchange.done);
    assert_int_equal(cake__run_on_loop(exchange.env, end_exchange, &exchange), 0);
    exchange.env->ops->close(exchange.env);
    assert_int_equal(exchange.err, 0);
}

static void a_socket_of_all_addresses_takes_both_versions(void **state)
{
    (void)state;
    expect_answer("[::]:0", "[::1]:0");
    expect_answer("[::]:0", "127.0.0.1:0");
}

static void link_local_addresses_keep_their_interface(void **state)
{
    (void)state;
    expect_answer("[::]:0", "[fe80::1%1]:0");
    expect_answer("[fe80::1%1]:0", "[fe80::1%1]:0");
}

static void on_resolved(void *arg, int err, const cake_addr_t *addrs, size_t count)
{
    exchange_t *exchange = arg;
    exchange->err = err;
    if (count > 0)
        exchange->from = addrs[0];
    latch_open(&exchange->done);
}

static int begin_resolve(void *arg)
{
    exchange_t *exchange = arg;
    cake_resolve_t *resolve;
    return exchange->env->ops->resolve(exchange->env, exchange->name, on_resolved, exchange, &resolve);
}

static int resolve(const char *name, cake_addr_t *out)
{
    exchange_t exchange = {.name = name};
    if (!has_network)
        skip();
    assert_int_equal(cake_uv_env_new(NULL, &exchange.env), 0);
    latch_init(&exchange.done, exchange.env);
    assert_int_equal(cake__run_on_loop(exchange.env, begin_resolve, &exchange), 0);
    latch_wait(&exchange.done);
    exchange.env->ops->close(exchange.env);
    *out = exchange.from;
    return exchange.err;
}

static void a_name_that_nobody_can_look_up_may_exist(void **state)
{
    cake_addr_t addr;
    (void)state;
    assert_int_equal(resolve("datacake.test:7000", &addr), CAKE_ECONNECTION);
    assert_int_equal(resolve("no..name:7000", &addr), CAKE_ENOTFOUND);
}

/* ---- a name server that never answers ---- */

/* Takes the address of the machine's, which nobody has in this network. -1: it has none of version 4. */
static int open_name_server(void)
{
    char line[200], text[64] = "";
    FILE *file = fopen("/etc/resolv.conf", "r");
    while (file != NULL && text[0] == '\0' && fgets(line, sizeof line, file) != NULL)
        (void)sscanf(line, "nameserver %63s", text);
    if (file != NULL)
        fclose(file);
    struct ifreq alias = {.ifr_name = "lo:1"};
    struct sockaddr_in addr = {.sin_family = AF_INET, .sin_port = htons(53)};
    int server = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    if (inet_pton(AF_INET, text, &addr.sin_addr) == 1) {
        memcpy(&alias.ifr_addr, &addr, sizeof addr);
        if (ioctl(server, SIOCSIFADDR, &alias) == 0 && bind(server, (struct sockaddr *)&addr, sizeof addr) == 0)
            return server;
    }
    close(server);
    return -1;
}

static void ignore_resolved(void *arg, int err, const cake_addr_t *addrs, size_t count)
{
    (void)arg, (void)err, (void)addrs, (void)count;
    fail();
}

enum { SLOW = 8 };

typedef struct {
    cake_env_t *env;
    cake_resolve_t *resolves[SLOW];
} slow_t;

static int ask_slow_names(void *arg)
{
    slow_t *slow = arg;
    for (int i = 0; i < SLOW; i++) {
        char name[32];
        snprintf(name, sizeof name, "slow-%d.test:1", i);
        CAKE_ASSERT(slow->env->ops->resolve(slow->env, name, ignore_resolved, NULL, &slow->resolves[i]) == 0);
    }
    return 0;
}

static int cancel_slow_names(void *arg)
{
    slow_t *slow = arg;
    for (int i = 0; i < SLOW; i++)
        slow->env->ops->resolve_cancel(slow->resolves[i]);
    return 0;
}

/* Neither another name nor the end of the program waits for it. */
static void a_name_server_that_is_silent_holds_up_nobody(void **state)
{
    int server = has_network ? open_name_server() : -1;
    struct pollfd asked = {.fd = server, .events = POLLIN};
    char query[512];
    cake_addr_t addr;
    slow_t slow;
    (void)state;
    if (server < 0)
        skip();
    slow.env = new_env(NULL);
    assert_int_equal(cake__run_on_loop(slow.env, ask_slow_names, &slow), 0);
    assert_int_equal(poll(&asked, 1, PATIENCE_MS), 1);
    assert_int_equal(resolve("localhost:7000", &addr), 0);
    assert_int_equal(addr.port, 7000);
    assert_int_equal(cake__run_on_loop(slow.env, cancel_slow_names, &slow), 0);
    slow.env->ops->close(slow.env);
    size_t queries = 0;
    while (recv(server, query, sizeof query, 0) > 0)
        queries++;
    assert_true(queries <= 2 * SLOW); /* one for each version: each is repeated after 5 s */
    close(server);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_socket_of_all_addresses_takes_both_versions),
                                       cmocka_unit_test(link_local_addresses_keep_their_interface),
                                       cmocka_unit_test(a_name_that_nobody_can_look_up_may_exist),
                                       cmocka_unit_test(a_name_server_that_is_silent_holds_up_nobody)};
    /* Without the right to, the tests are skipped. */
    has_network = (unshare(CLONE_NEWNET) == 0 || unshare(CLONE_NEWUSER | CLONE_NEWNET) == 0) && set_up_loopback();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
