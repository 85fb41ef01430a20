#include <lauxlib.h>
#include <lualib.h>

#include "resp/scripts/script_test.h"

static void assert_script(client_t *client, const char *script, const char *answer)
{
    assert_begins(client, "EVAL", script, "0", answer);
}

static void assert_holds(client_t *client, const char *condition)
{
    char script[512];
    snprintf(script, sizeof script, "return %s", condition);
    assert_script(client, script, ":1\r\n");
}

static void libraries_do_what_scripts_expect(void **state)
{
    static const char *const conditions[] = {
        "cjson.encode({1, 'a\\255', {b = cjson.null}}) == '[1,\"a\\255\",{\"b\":null}]'",
        "cjson.decode('{\"attempts\": 2, \"a\": [null]}').attempts == 2",
        "not pcall(cjson.decode, '{') and not pcall(cjson.encode_sparse_array, false, 0)",
        "bit.band(0xff0, 0x0ff) == 0xf0 and bit.tohex(65535, -2^31) == '0000FFFF'",
        "cmsgpack.pack({1, -33, 256, 'a', {b = true}}) == '\\149\\1\\208\\223\\205\\1\\0\\161a\\129\\161b\\195'",
        "cmsgpack.pack(-128, -129, 1.5) == '\\208\\128\\209\\255\\127\\202\\63\\192\\0\\0'",
        "cmsgpack.pack(2^32) == '\\207\\0\\0\\0\\1\\0\\0\\0\\0'",
        "table.concat({cmsgpack.unpack(cmsgpack.pack(-1, -2^33, 0.1, 1.5))}, ' ') == '-1 -8589934592 0.1 1.5'",
        "#cmsgpack.unpack(cmsgpack.pack({[('x'):rep(300)] = {('y'):rep(20):byte(1, -1)}}))[('x'):rep(300)] == 20",
        "table.concat({cmsgpack.unpack_one('\\1\\2\\3', 1)}) == '22' and cmsgpack.unpack_limit('\\1\\2', 5) == -1",
        "not pcall(cmsgpack.unpack, '\\221\\255\\255\\255\\255') and not pcall(cmsgpack.unpack, ('\\145'):rep(1e5))",
        "struct.pack('>Hb<i3sc2x', 258, -1, -2, 'a', 'bcd') == '\\1\\2\\255\\254\\255\\255a\\0bc\\0'",
        "table.concat({struct.unpack('dLc0h', struct.pack('dLc0h', 0.1, 3, 'abc', -5))}, ' ') == '0.1 abc -5 22'",
        "struct.size('!4bi') == 8 and not pcall(struct.unpack, 'bc0', '\\255a') and not pcall(struct.unpack, 's', 'a')",
        "next(os) == 'clock' and not pcall(unpack, {}, -2^31, 2^31 - 1) and (''):rep(2^31 - 1) == ''",
        "loadstring(string.dump(function() end)) == nil and loadstring('return 1')() == 1",
        "not pcall(string.find, ('a'):rep(3e5), ('a?'):rep(3e5))",
        "select(2, pcall(redis.call, 'nothing')) == 'ERR Unknown command called from script'",
        "redis.error_reply('MY own').err == 'MY own' and redis.error_reply('word').err == 'ERR word'",
        "redis.acl_check_cmd('get', 'k') and not pcall(redis.acl_check_cmd, 'nothing')",
        "redis.call('incrby', 'n', 1e18) == 1e18 and collectgarbage('count') > 0 and collectgarbage() == 0",
        "redis.call('info'):find('redis_version:') ~= nil",
        "redis.call('set', 'm', -5) and redis.call('incrby', 'm', '9223372036854775807') > 0",
        "redis.call('incr', 'm') > 0",
        "coroutine.wrap(function(a) coroutine.yield(redis.call('echo', a)) end)('x') == 'x'",
        "cjson.new().encode_max_depth(1) == 1 and cjson.new().encode({{1}}) == cjson.encode({{1}})",
        "redis.call('echo', 0.1) == '0.1' and redis.call('echo', 2^53) == '9007199254740992'"};
    for (size_t i = 0; i < CAKE_COUNT_OF(conditions); i++)
        assert_holds(client_of(state), conditions[i]);
}

/* Random patterns and texts, of which all results and errors go into a number. */
static void patterns_match_as_those_of_lua(void **state)
{
    static const char program[] =
        "local items = {'a', 'b', '.', '%a', '%D', '%s', '[ab]', '[^a]', '[a-c%d]', '[]a-]', '(', ')', '(.)', '()', "
        "'*',"
        " '+', '-', '?', '*', '^', '$', '%1', '%b()', '%f[%w]', '%', '[', '%(', '%z', '(a*)'}"
        "local letters, with = {'a', 'a', 'b', '1', ' ', '(', ')', ']', '\\0'}, {'<%0>', '%1', '%2%%', {a = 1}, "
        "string.upper}"
        "local seed, sum = 1, 0 "
        "local function draw(n) seed = seed * 16807 % 2147483647 return seed % n + 1 end "
        "local function some(of, n) local s = '' for i = 2, draw(n) do s = s .. of[draw(#of)] end return s end "
        "local function note(...) for _, v in ipairs{select('#', ...), tostring((...)), select(2, ...)} do "
        " v = tostring(v) for i = 1, #v do sum = (sum * 31 + v:byte(i)) % 1000000007 end end end "
        "local function all(s, p) for a, b in s:gmatch(p) do note(a, b) end end "
        "for i = 1, 2500 do local s, p = some(letters, 9), some(items, 6) "
        " note(pcall(string.find, s, p, draw(13) - 5)) note(pcall(string.match, s, p)) note((pcall(all, s, p))) "
        " note(pcall(string.gsub, s, p, with[draw(5)], draw(6) - 1)) end return sum";
    char answer[32];
    lua_State *lua = luaL_newstate();
    luaL_openlibs(lua);
    assert_int_equal(luaL_dostring(lua, program), 0);
    snprintf(answer, sizeof answer, ":%s\r\n", lua_tostring(lua, -1));
    lua_close(lua);
    assert_script(client_of(state), program, answer);
}

static void nothing_keeps_a_script_from_its_end(void **state)
{
#define DOUBLED "local t = {} for i = 1, 60 do t = {t, t} end "
    static const char *const scripts[][2] = {
        {"local function f() while true do end end while true do xpcall(f, f) end", TOO_LONG},
        {"return ('a'):rep(60):find(('a*'):rep(30) .. 'b')", TOO_LONG},
        {"return ('('):rep(1e6):gsub('%b()', '')", TOO_LONG},
        {"table.insert({}, -2^31, 1)", TOO_LONG},
        {DOUBLED "return t", TOO_LONG},
        {DOUBLED "return cjson.encode(t)", TOO_LONG},
        {"local s, t = ('x'):rep(1e6), {} for i = 1, 99 do t[i] = s end return cjson.encode(t)", TOO_LARGE},
        {"local t = {} for i = 1, 9 do t[i] = t end return cmsgpack.pack(t)", TOO_LONG},
        {"return cjson.decode('[' .. ('{},'):rep(1e6) .. '1]')", TOO_LARGE},
        {"local s, t = ('x'):rep(1e6), {} for i = 1, 99 do t[i] = s end redis.call('sadd', 's', unpack(t))", TOO_LARGE},
        {"redis.call('sadd', 's', ('x'):rep(1e6)) redis.pcall('srandmember', 's', -400)", TOO_LARGE},
        {"local function f() while true do end end coroutine.wrap(function() while true do pcall(f) end end)()",
         TOO_LONG},
        {"local s, t = ('x'):rep(1e6), {} for i = 1, 99 do t[i] = cjson.new() t[i].encode(s) end", TOO_LARGE},
        {"pcall(string.rep, 'x', 1e8) return 1", TOO_LARGE},
        {"local s, t = ('x'):rep(1e6), {} for i = 1, 99 do t[i] = s end return t", "-ERR the script's reply exceeds"}};
    char script[256];
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++) {
        snprintf(script, sizeof script, "redis.call('set', 'k', 1) %s", scripts[i][0]);
        assert_script(client_of(state), script, scripts[i][1]);
        assert_answer(client_of(state), "EXISTS k", ":0\r\n");
    }
}

/* Behind so many spaces a text is decoded in pieces. */
static void long_json_is_decoded_as_short(void **state)
{
    static const char *const texts[] = {
        "{\"a\\\"]\" : [1 ,-2.5e3,true,null, \"\\\\\",[ ],{ }],\"b\":{\"\\u00e9\":false}} ",
        "7",
        "",
        "[1,]",
        "[,1]",
        "[1 2]",
        "{\"a\"}",
        "{1:2}",
        "{\"a\":1,}",
        "[1}",
        "[1]]",
        "\"a",
        "[\"a\\",
        "[\"a\" \"b\"]",
        "[tru]",
        "[[[[1]]]]"};
    char script[512];
    for (size_t i = 0; i < CAKE_COUNT_OF(texts); i++) {
        snprintf(script, sizeof script,
                 "cjson.decode_max_depth(3) local function of(text) local is, value = pcall(cjson.decode, text) "
                 "return is and cjson.encode(value) end local text = [==[%s]==] "
                 "return {of(text) == of((' '):rep(2e4) .. text), of(text) ~= false}",
                 texts[i]);
        assert_script(client_of(state), script, i < 2 ? "*2\r\n:1\r\n:1\r\n" : "*2\r\n:1\r\n$-1\r\n");
    }
}

static void a_script_leaves_nothing_to_the_next(void **state)
{
    static const char *const scripts_and_conditions[][2] = {
        {"table.insert(string, 1)", "string[1] == nil"},
        {"coroutine.wrap = 1", "coroutine.wrap ~= 1"},
        {"os.clock = 1", "os.clock ~= 1"},
        {"select(2, pairs(math)).pi = 1", "math.pi > 3"},
        {"getmetatable('').__index.len = 1", "('a'):len() == 1"},
        {"cjson.encode_max_depth(1)", "cjson.encode({{1}}) == '[[1]]'"},
        {"redis.call('select', 1)", "redis.call('exists', 'k') == 0"},
        {"KEYS[1] = 1", "#KEYS == 0"},
        {"redis.setresp(3)", "redis.call('get', 'none') == false"},
        {"math.randomseed(1) redis.call('set', 'r', math.random(1e9)) math.randomseed(1)",
         "math.random(1e9) ~= tonumber(redis.call('get', 'r'))"}};
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts_and_conditions); i++) {
        assert_script(client_of(state), scripts_and_conditions[i][0], "");
        assert_holds(client_of(state), scripts_and_conditions[i][1]);
    }
}

static void headings_and_errors_are_told(void **state)
{
    client_t *client = client_of(state);
    assert_script(client, "#!lua flags=allow-oom,no-writes\nredis.call('del', 'k')",
                  "-ERR Write commands are not allowed from read-only scripts. script: ");
    assert_script(client, "#!lua flags=quick\nreturn 1", "-ERR Unexpected flag in script shebang: quick\r\n");
    assert_begins(client, "EVAL_RO", "#!lua\nreturn 1", "0", "-ERR Can not execute a script with write flag");
    assert_script(client, "#!lua\n\nerror('no')", "-ERR user_script:3: no script: ");
    assert_script(client, "redis.call('select', 0) return redis.call('exists', 'k')", ":0\r\n");
    assert_script(client, "redis.call('select', 1) redis.call('set', 'k', 1)",
                  "-ERR A script can use only the database");
    assert_script(client, "return {big_number = '1\\r2'}", "$3\r\n1 2\r\n");
    assert_script(client, "redis.setresp(3) return {false, {double = 1.5}}", "*2\r\n:0\r\n$3\r\n1.5\r\n");
}

/* False: the script has needed fewer allocations. */
static bool run_failing(fixture_t *fixture, uint64_t nth, const char *script)
{
    cake__host_t *host = fixture->cluster.members[1].host;
    cake__heap_stats_t before, after;
    cake__host_heap_stats(host, &before);
    cake__host_fail_alloc(host, nth, false);
    assert_script(&fixture->client, script, "");
    cake__host_fail_alloc(host, 0, false);
    cake__host_heap_stats(host, &after);
    client_close(&fixture->client); /* the node may be doing the same */
    client_open(&fixture->client, &fixture->cluster, 1);
    return after.failed > before.failed;
}

/* While the state is made, and while a script runs: it writes both keys or none. */
static void any_allocation_may_fail(void **state)
{
    static const char script[] = "redis.call('incr', 'a') pcall(function() "
                                 " return cmsgpack.unpack(cmsgpack.pack({cjson.encode({1}):gsub('.', '%0%0')})) end) "
                                 "coroutine.wrap(function() coroutine.wrap(function() end)(unpack({}, 1, 99)) end)() "
                                 "return {redis.call('incr', 'b'), struct.pack('s', 'text')}";
    uint64_t nth = 1;
    for (; run_failing(*state, nth, "return 1"); nth += 7) {
        assert_holds(client_of(state), "bit.bor(1) == 1");
        (void)close_node(state);
        (void)open_node(state);
    }
    assert_true(nth > 100);
    for (int pass = 0; pass < 2; pass++) { /* The second pass finds the script compiled. */
        for (nth = 1; run_failing(*state, nth, script); nth++)
            assert_holds(client_of(state), "redis.call('get', 'a') == redis.call('get', 'b')");
    }
    assert_holds(client_of(state), "tonumber(redis.call('get', 'b')) > 0");
}

static void a_loaded_script_stays_until_it_is_flushed(void **state)
{
#define SHA "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
    char script[32];
    assert_answer(client_of(state), "SCRIPT LOAD \"return 1\"", "$40\r\n" SHA "\r\n");
    for (int i = 0; i < 1001; i++) {
        snprintf(script, sizeof script, "return %d < 0", i);
        assert_script(client_of(state), script, "$-1");
    }
    assert_answer(client_of(state), "EVALSHA " SHA " 0\r\nSCRIPT FLUSH\r\nSCRIPT EXISTS " SHA,
                  ":1\r\n+OK\r\n*1\r\n:0\r\n");
}

/* tests/redis/locale_test.sh runs this test in a locale with a decimal comma. */
static void numbers_do_not_follow_the_locale(void **state)
{
    (void)setlocale(LC_ALL, "");
    assert_answer(client_of(state), "ZINCRBY z 1.5 a\r\nINCRBYFLOAT n 0.5", "$3\r\n1.5\r\n$3\r\n0.5\r\n");
    assert_holds(client_of(state), "tostring(tonumber('2.5')) == '2.5'");
    (void)setlocale(LC_ALL, "C");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_A_NODE(numbers_do_not_follow_the_locale),    ON_A_NODE(a_loaded_script_stays_until_it_is_flushed),
        ON_A_NODE(libraries_do_what_scripts_expect),    ON_A_NODE(patterns_match_as_those_of_lua),
        ON_A_NODE(nothing_keeps_a_script_from_its_end), ON_A_NODE(a_script_leaves_nothing_to_the_next),
        ON_A_NODE(headings_and_errors_are_told),        ON_A_NODE(any_allocation_may_fail),
        ON_A_NODE(long_json_is_decoded_as_short),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
