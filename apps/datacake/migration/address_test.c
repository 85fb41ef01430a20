/* These tests check how the URL of the Redis port is derived from a node's status. They open no connections. */
#include "migration/address.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static const char *derive(const char *redis, const char *http_url, char url[REDIS_URL_MAX])
{
    json_t *node = json_pack("{ssss}", "redis", redis, "http", "0.0.0.0:8001");
    const char *failure = redis_url_of_node(node, http_url, url);
    json_decref(node);
    return failure;
}

static void a_loopback_port_is_used_from_its_own_machine(void **state)
{
    static const char *const urls[] = {"http://127.0.0.1:8001", "127.8.9.10:8001", "http://[::1]:8001/",
                                       "http://localhost:8001", "https://LOCALHOST/"};
    for (size_t i = 0; i < sizeof(urls) / sizeof(urls[0]); i++) {
        char url[REDIS_URL_MAX];
        assert_null(derive("127.0.0.1:6380", urls[i], url));
        assert_string_equal(url, "redis://127.0.0.1:6380");
    }
}

static void a_name_that_only_begins_like_loopback_is_another_machine(void **state)
{
    static const char *const urls[] = {"http://localhost.example:8001", "localhost2:8001", "http://127.example/",
                                       "http://127.0.0.1.example:8001", "http://[::10]:8001"};
    for (size_t i = 0; i < sizeof(urls) / sizeof(urls[0]); i++) {
        char url[REDIS_URL_MAX];
        assert_non_null(derive("127.0.0.1:6380", urls[i], url));
        assert_non_null(derive("[::1]:6380", urls[i], url));
    }
}

static void a_wildcard_port_is_reached_at_the_host_of_the_http_address(void **state)
{
    char url[REDIS_URL_MAX];
    assert_null(derive("0.0.0.0:6380", "http://localhost.example:8001", url));
    assert_string_equal(url, "redis://localhost.example:6380");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_loopback_port_is_used_from_its_own_machine),
        cmocka_unit_test(a_name_that_only_begins_like_loopback_is_another_machine),
        cmocka_unit_test(a_wildcard_port_is_reached_at_the_host_of_the_http_address),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
