/* patterns.c provides string.find, match, gmatch and gsub, as section 5.4.1 of the Lua 5.1 manual defines them. Lua's
 * own functions cannot be interrupted: a pattern of forty bytes can run for years, and a pattern of some kilobytes
 * overflows the stack. The functions here charge steps instead. */
#include <ctype.h>

#include <lauxlib.h>

#include "resp/scripts/script.h"

#define CAPTURES_MAX 32
#define DEPTH_MAX    200

typedef struct {
    const char *from, *to; /* `to` is NULL while the capture is open. */
    bool is_position;      /* The capture is "()", which yields a position. */
} capture_t;

typedef struct {
    lua_State *lua;
    const char *text, *text_end, *pattern, *pattern_end;
    bool is_anchored;
    const char *from, *to; /* The last match covers this range. */
    int depth, count;
    capture_t captures[CAPTURES_MAX];
} search_t;

/* ---- Single characters ------------------------------------------------------------------------------------------- */

/* `name` follows a %, and is either a class or the character itself. */
static bool is_of_class(uint8_t byte, uint8_t name)
{
    static const char names[] = "acdlpsuwxzACDLPSUWXZ";
    static int (*const tests[])(int) = {isalpha, iscntrl, isdigit, islower, ispunct,
                                        isspace, isupper, isalnum, isxdigit};
    const char *found = memchr(names, name, sizeof names - 1);
    if (found == NULL)
        return byte == name;
    size_t position = (size_t)(found - names);
    bool is_in = position % 10 == 9 ? byte == 0 : byte < 128 && tests[position % 10](byte) != 0;
    return is_in == (position < 10);
}

/* Tests a byte against the pattern from `item` to `end`, which is a character, a dot, %x or [...]. */
static bool matches(uint8_t byte, const char *item, const char *end)
{
    const uint8_t *at = (const uint8_t *)item, *last = (const uint8_t *)end - 1;
    if (*at != '[')
        return *at == '%' ? is_of_class(byte, at[1]) : *at == '.' || *at == byte;
    bool is_in = false, is_negated = at[1] == '^';
    for (at += 1 + is_negated; at < last && !is_in; at++) {
        if (*at == '%') {
            is_in = is_of_class(byte, *++at);
        } else if (at + 2 < last && at[1] == '-') {
            is_in = byte >= at[0] && byte <= at[2];
            at += 2;
        } else {
            is_in = byte == *at;
        }
    }
    return is_in != is_negated;
}

static const char *end_of_item(const search_t *search, const char *item)
{
    size_t left = (size_t)(search->pattern_end - item), len = *item == '%' ? 2 : 1;
    if (len > left)
        luaL_error(search->lua, "malformed pattern (ends with '%%')");
    if (*item != '[')
        return item + len;
    size_t first = left > 1 && item[1] == '^' ? 2 : 1; /* The first character of a set may be a ]. */
    for (len = first; len < left && (len == first || item[len] != ']');)
        len += item[len] == '%' ? 2 : 1;
    if (len >= left)
        luaL_error(search->lua, "malformed pattern (missing ']')");
    cake__script_spend(search->lua, len / 4);
    return item + len + 1;
}

static bool matches_at(const search_t *search, const char *at, const char *item, const char *end)
{
    cake__script_spend(search->lua, 3 + (uint64_t)(end - item) / 4);
    return at < search->text_end && matches((uint8_t)*at, item, end);
}

/* ---- Patterns: each function returns the end of the match, or NULL ----------------------------------------------- */

static const char *match(search_t *search, const char *at, const char *item);

/* Matches an item that ends with ?, *, + or -, and then the rest of the pattern. */
static const char *match_repeated(search_t *search, const char *at, const char *item, const char *end)
{
    const char *found = NULL;
    if (*end == '-') {
        while ((found = match(search, at, end + 1)) == NULL && matches_at(search, at, item, end))
            at++;
        return found;
    }
    ptrdiff_t count = 0;
    while ((*end != '?' || count == 0) && matches_at(search, at + count, item, end))
        count++;
    for (; found == NULL && count >= (*end == '+'); count--)
        found = match(search, at + count, end + 1);
    return found;
}

static const char *match_opening(search_t *search, const char *at, const char *item)
{
    bool is_position = item + 1 < search->pattern_end && item[1] == ')';
    if (search->count == CAPTURES_MAX)
        luaL_error(search->lua, "too many captures");
    search->captures[search->count++] = (capture_t){at, is_position ? at : NULL, is_position};
    const char *found = match(search, at, item + 1 + is_position);
    search->count -= found == NULL;
    return found;
}

static const char *match_closing(search_t *search, const char *at, const char *item)
{
    for (int i = search->count - 1; i >= 0; i--) {
        if (search->captures[i].to != NULL)
            continue;
        search->captures[i].to = at;
        const char *found = match(search, at, item + 1);
        search->captures[i].to = found == NULL ? NULL : at;
        return found;
    }
    luaL_error(search->lua, "invalid pattern capture");
    return NULL;
}

/* The items %bxy, %f[...] and %1 need no backtracking. Each function matches only its item, and advances *item. */
static const char *pass_balanced(const search_t *search, const char *at, const char **item)
{
    const char *pair = *item + 2;
    if (search->pattern_end - pair < 2)
        luaL_error(search->lua, "unbalanced pattern");
    *item = pair + 2;
    if (at == search->text_end || *at++ != pair[0])
        return NULL;
    size_t open = 1;
    for (; open > 0 && at < search->text_end; at++) {
        cake__script_spend(search->lua, 3);
        open = *at == pair[1] ? open - 1 : open + (*at == pair[0]);
    }
    return open == 0 ? at : NULL;
}

static const char *pass_frontier(const search_t *search, const char *at, const char **item)
{
    const char *set = *item + 2;
    if (set == search->pattern_end || *set != '[')
        luaL_error(search->lua, "missing '[' after '%%f' in pattern");
    *item = end_of_item(search, set);
    uint8_t before = at == search->text ? 0 : (uint8_t)at[-1], after = at == search->text_end ? 0 : (uint8_t)*at;
    return !matches(before, set, *item) && matches(after, set, *item) ? at : NULL;
}

static const char *pass_captured(const search_t *search, const char *at, const char **item)
{
    int number = (*item)[1] - '1';
    *item += 2;
    if (number < 0 || number >= search->count || search->captures[number].to == NULL) {
        luaL_error(search->lua, "invalid capture index");
        return NULL;
    }
    const capture_t *capture = &search->captures[number];
    size_t len = (size_t)(capture->to - capture->from);
    if (capture->is_position || len > (size_t)(search->text_end - at))
        return NULL;
    cake__script_spend(search->lua, len / 64);
    return memcmp(at, capture->from, len) == 0 ? at + len : NULL;
}

static const char *match_items(search_t *search, const char *at, const char *item)
{
    while (at != NULL && item < search->pattern_end) {
        bool is_last = item + 1 == search->pattern_end;
        int escaped = *item == '%' && !is_last ? item[1] : 0;
        cake__script_spend(search->lua, 3);
        if (*item == '(')
            return match_opening(search, at, item);
        if (*item == ')')
            return match_closing(search, at, item);
        if (*item == '$' && is_last)
            return at == search->text_end ? at : NULL;
        if (escaped == 'b') {
            at = pass_balanced(search, at, &item);
        } else if (escaped == 'f') {
            at = pass_frontier(search, at, &item);
        } else if (escaped >= '0' && escaped <= '9') {
            at = pass_captured(search, at, &item);
        } else {
            const char *end = end_of_item(search, item);
            if (end < search->pattern_end && (*end == '?' || *end == '*' || *end == '+' || *end == '-'))
                return match_repeated(search, at, item, end);
            at = matches_at(search, at, item, end) ? at + 1 : NULL;
            item = end;
        }
    }
    return at;
}

static const char *match(search_t *search, const char *at, const char *item)
{
    if (++search->depth > DEPTH_MAX)
        luaL_error(search->lua, "pattern too complex");
    const char *found = match_items(search, at, item);
    search->depth--;
    return found;
}

/* ---- Searching --------------------------------------------------------------------------------------------------- */

/* `text` and `pattern` are indexes of the Lua stack. */
static void begin(search_t *search, lua_State *lua, int text, int pattern, bool may_anchor)
{
    size_t len;
    search->lua = lua;
    search->text = luaL_checklstring(lua, text, &len);
    search->text_end = search->text + len;
    search->pattern = luaL_checklstring(lua, pattern, &len);
    search->pattern_end = search->pattern + len;
    search->is_anchored = may_anchor && *search->pattern == '^';
    search->pattern += search->is_anchored;
    search->depth = search->count = 0;
}

static bool find_from(search_t *search, size_t offset)
{
    for (; offset <= (size_t)(search->text_end - search->text); offset++) {
        search->count = 0;
        search->from = search->text + offset;
        search->to = match(search, search->from, search->pattern);
        if (search->to != NULL || search->is_anchored)
            return search->to != NULL;
    }
    return false;
}

/* Returns the offset at which the next match may begin. */
static size_t offset_after(const search_t *search)
{
    return (size_t)(search->to - search->text) + (search->to == search->from);
}

/* If the pattern has no captures, the whole match is capture 0. */
static void push_capture(const search_t *search, int number)
{
    const capture_t whole = {search->from, search->to, false};
    if (number > 0 && number >= search->count)
        luaL_error(search->lua, "invalid capture index");
    const capture_t *capture = number < search->count ? &search->captures[number] : &whole;
    if (capture->to == NULL) {
        luaL_error(search->lua, "unfinished capture");
    } else if (capture->is_position) {
        lua_pushinteger(search->lua, capture->from - search->text + 1);
    } else {
        cake__script_spend(search->lua, 1 + (uint64_t)(capture->to - capture->from) / 64);
        lua_pushlstring(search->lua, capture->from, (size_t)(capture->to - capture->from));
    }
}

static int push_captures(const search_t *search, int at_least)
{
    int count = search->count > at_least ? search->count : at_least;
    luaL_checkstack(search->lua, count, "too many captures");
    for (int i = 0; i < count; i++)
        push_capture(search, i);
    return count;
}

static size_t first_offset(const search_t *search)
{
    int64_t len = search->text_end - search->text, position = cake__script_integer(luaL_optnumber(search->lua, 3, 1));
    int64_t offset = position < 0 ? len + position : position - 1;
    return offset < 0 ? 0 : (size_t)(offset < len ? offset : len);
}

static int push_nothing(lua_State *lua)
{
    lua_pushnil(lua);
    return 1;
}

static int find(lua_State *lua)
{
    search_t search;
    bool is_plain = lua_toboolean(lua, 4);
    begin(&search, lua, 1, 2, !is_plain);
    size_t offset = first_offset(&search), len = (size_t)(search.pattern_end - search.pattern);
    if (is_plain || (!search.is_anchored && strpbrk(search.pattern, "^$*+?.([%-") == NULL)) {
        const char *at = search.text + offset;
        search.from = memmem(at, (size_t)(search.text_end - at), search.pattern, len);
        if (search.from == NULL)
            return push_nothing(lua);
        search.to = search.from + len;
    } else if (!find_from(&search, offset)) {
        return push_nothing(lua);
    }
    lua_pushinteger(lua, search.from - search.text + 1);
    lua_pushinteger(lua, search.to - search.text);
    return 2 + push_captures(&search, 0);
}

static int match_first(lua_State *lua)
{
    search_t search;
    begin(&search, lua, 1, 2, true);
    return find_from(&search, first_offset(&search)) ? push_captures(&search, 1) : push_nothing(lua);
}

/* The upvalues are the text, the pattern and the offset. */
static int match_next(lua_State *lua)
{
    search_t search;
    begin(&search, lua, lua_upvalueindex(1), lua_upvalueindex(2), false);
    if (!find_from(&search, (size_t)lua_tointeger(lua, lua_upvalueindex(3))))
        return 0;
    lua_pushinteger(lua, (lua_Integer)offset_after(&search));
    lua_replace(lua, lua_upvalueindex(3));
    return push_captures(&search, 1);
}

static int match_all(lua_State *lua)
{
    (void)luaL_checkstring(lua, 1);
    (void)luaL_checkstring(lua, 2);
    lua_settop(lua, 2);
    lua_pushinteger(lua, 0);
    lua_pushcclosure(lua, match_next, 3);
    return 1;
}

/* ---- Replacing a match with the third argument ------------------------------------------------------------------- */

static void add_template(const search_t *search, luaL_Buffer *out)
{
    size_t len;
    const char *at = lua_tolstring(search->lua, 3, &len), *end = at + len; /* A zero byte is at `end`. */
    cake__script_spend(search->lua, len);
    for (; at < end; at++) {
        bool is_escaped = *at == '%';
        at += is_escaped;
        if (!is_escaped || *at < '0' || *at > '9') {
            luaL_addchar(out, *at);
        } else if (*at == '0') {
            luaL_addlstring(out, search->from, (size_t)(search->to - search->from));
        } else {
            push_capture(search, *at - '1');
            luaL_addvalue(out);
        }
    }
}

static void add_looked_up(const search_t *search, luaL_Buffer *out)
{
    lua_State *lua = search->lua;
    if (lua_istable(lua, 3)) {
        push_capture(search, 0);
        lua_gettable(lua, 3);
    } else {
        lua_pushvalue(lua, 3);
        lua_call(lua, push_captures(search, 1), 1);
    }
    if (!lua_toboolean(lua, -1)) {
        lua_pop(lua, 1);
        luaL_addlstring(out, search->from, (size_t)(search->to - search->from));
    } else if (lua_isstring(lua, -1)) {
        luaL_addvalue(out);
    } else {
        luaL_error(lua, "invalid replacement value (a %s)", luaL_typename(lua, -1));
    }
}

static int replace(lua_State *lua)
{
    search_t search;
    luaL_Buffer out;
    begin(&search, lua, 1, 2, true);
    bool is_template = lua_isstring(lua, 3);
    luaL_argcheck(lua, is_template || lua_istable(lua, 3) || lua_isfunction(lua, 3), 3,
                  "string/function/table expected");
    int64_t most = cake__script_integer(luaL_optnumber(lua, 4, INT32_MAX)), count = 0;
    most = search.is_anchored && most > 1 ? 1 : most;
    const char *done = search.text;
    luaL_buffinit(lua, &out);
    for (size_t offset = 0; count < most && find_from(&search, offset); offset = offset_after(&search), count++) {
        luaL_addlstring(&out, done, (size_t)(search.from - done));
        if (is_template)
            add_template(&search, &out);
        else
            add_looked_up(&search, &out);
        done = search.to;
    }
    luaL_addlstring(&out, done, (size_t)(search.text_end - done));
    luaL_pushresult(&out);
    lua_pushnumber(lua, (double)count);
    return 2;
}

void cake__script_set_patterns(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"find", find},       {"match", match_first}, {"gmatch", match_all},
                                         {"gfind", match_all}, {"gsub", replace},      {NULL, NULL}};
    luaL_register(lua, NULL, functions);
}
