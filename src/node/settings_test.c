/* What bindings of other languages use instead of structs and inline functions. */
#include <datacake/key.h>
#include <datacake/node.h>

#include <setjmp.h>

#include <cmocka.h>

static void settings_are_copied_and_bad_ones_change_nothing(void **state)
{
    cake_node_config_t *config = cake_node_config_new();
    char text[] = "127.0.0.1:0";
    const uint8_t key[CAKE_CLUSTER_KEY_LEN] = {7};
    assert_int_equal(cake_node_config_set_number(config, "node_id", 7), 0);
    assert_int_equal(cake_node_config_set_number(config, "node_id", 65536 + 8), CAKE_EINVAL);
    assert_int_equal(cake_node_config_set_number(config, "listen_addr", 1), CAKE_ENOTFOUND);
    assert_int_equal(cake_node_config_set_bytes(config, "listen_addr", text, strlen(text)), 0);
    assert_int_equal(cake_node_config_set_bytes(config, "listen_addr", "a\0b", 3), CAKE_EINVAL);
    assert_int_equal(cake_node_config_set_bytes(config, "ca_file", "a\0b", 3), CAKE_EINVAL);
    assert_int_equal(cake_node_config_set_bytes(config, "cluster_key", key, 31), CAKE_EINVAL);
    for (unsigned i = 0; i <= 64; i++) {
        assert_int_equal(cake_node_config_set_bytes(config, "seed", text, strlen(text)), i < 64 ? 0 : CAKE_ETOOBIG);
        assert_int_equal(cake_node_config_set_bytes(config, "cluster_key", key, sizeof key),
                         i < CAKE_CLUSTER_KEYS_MAX ? 0 : CAKE_ETOOBIG);
    }
    text[0] = 0;
    assert_int_equal(config->node_id, 7);
    assert_string_equal(config->listen_addr, "127.0.0.1:0");
    assert_string_equal(config->seeds[63], "127.0.0.1:0");
    assert_int_equal(config->cluster_keys[CAKE_CLUSTER_KEYS_MAX - 1][0], 7);
    assert_null(config->tls);
    assert_int_equal(cake_node_config_set_bytes(config, "ca_file", "ca.pem", 6), 0);
    assert_string_equal(config->tls->ca_file, "ca.pem");
    cake_node_config_free(config);
}

static void symbols_make_the_keys_that_inline_functions_make(void **state)
{
    const cake_key_t number = cake_key_from_u64(258), text = cake_key_from_str("ada");
    assert_memory_equal(cake_key_to_slice(&number).data, "\0\0\0\0\0\0\1\2", 8);
    assert_int_equal(cake_key_to_slice(&text).len, cake_slice_from_str("ada").len);
    assert_int_equal(cake_key_from_bytes(NULL, 3).len, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(settings_are_copied_and_bad_ones_change_nothing),
                                       cmocka_unit_test(symbols_make_the_keys_that_inline_functions_make)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
