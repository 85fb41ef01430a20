/* sharded_programs.c draws the text of a program (sharded_programs.h) from templates.
 *
 * An episode has three keys of each type. A letter names the type: c for strings, l, s, z and h for the collections, x
 * for streams, y for HyperLogLogs, and t for *leases*, which are strings that always get their TTL together. The
 * leases of type u are hashes, whose only field has that TTL. The hashes of type f have fields with long TTLs. No
 * template shows the order of those fields, because a copy between shards forgets whether its hash has ever had a TTL.
 *
 *   $a $b $c   the three keys in a random order      $n   the number of the request
 *   $k         one of the strings                    $r   a random number from 0 to 3
 *   $p         the prefix of all keys                $t   a few round trips in milliseconds
 *   $d         the second database, or 0             $s   the same time in seconds
 *
 * The replies and effects of a template must not depend on the clock or on random numbers, although its calls may. */
#include "sim/workloads/sharded_programs.h"

#include <stdarg.h>
#include <stdio.h>

#define TYPES         "clszhfxytu"
#define LEASE_TYPES   "tu"
#define WATCHED_TYPES "clszhf" /* Every change of such a key aborts a watched transaction. */
#define KEYS_PER_TYPE 3u
#define TEXT_BYTES    2048u

enum {
    WRITES = 1 << 0,
    IS_LUA = 1 << 1,  /* The template is a statement, in which `call` is redis.call and `put` extends the reply. */
    CATCHES = 1 << 2, /* The statement would also catch the errors that faults cause. */
    COUNTS_LEASES = 1 << 3,   /* The command must stand alone, because the checker has to interpret its reply. */
    FILLS = 1 << 4,           /* The first program runs this command for each key. */
    READS_ALL = 1 << 5,       /* The last program runs this command for each key. */
    COMPARES_CLOCKS = 1 << 6, /* The reply shows whether the shards have used one time that never runs backward. */
    LEAVES_TTL = 1 << 7,      /* The key could be evicted afterward. */
};

typedef struct template
{
    const char *types;
    unsigned flags;
    const char *text;
}
template_t;

static const template_t templates[] = {
    {"c", WRITES | FILLS, "SET $a $r"},
    {"c", READS_ALL, "GET $a"},
    {"c", READS_ALL, "EXPIRETIME $a"},
    {"c", WRITES, "INCR $a"},
    {"c", 0, "MGET $a $b $c"},
    {"c", WRITES, "MSET $a $n $b $r"},
    {"c", WRITES, "MSETNX $a $n $b $r"},
    {"c", WRITES, "MSETEX 2 $a $n $b $r XX KEEPTTL"},
    {"c", WRITES | LEAVES_TTL, "MSETEX 2 $a $n $b $r NX EXAT 4$r00000000"},
    {"c", WRITES | LEAVES_TTL, "MSETEX 3 $a $n $b $r $c $n EXAT 4$r00000000"},
    {"c", WRITES, "MSETEX 2 $a $n $b $r PXAT 1"},
    {"c", WRITES, "BITOP OR $a $b $c"},
    {"c", 0, "LCS $a $b"},
    {"c", WRITES | IS_LUA, "put(call('SET',$b,(tonumber(call('GET',$a)) or 0)+$n))"},
    {"c", WRITES | IS_LUA, "put(call('INCRBY',$a,-$n)) put(call('INCRBY',$b,$n))"},
    {"c", WRITES | IS_LUA, "if call('GET',$a)==call('GET',$b) then put(call('INCR',$c)) end"},
    {"c", WRITES | IS_LUA, "for i=1,call('INCR',$a)%3 do put(call('INCR',i==1 and $b or $c)) end"},
    {"c", WRITES | IS_LUA, "local t=table.concat(call('TIME')) call('SET',$a,t) put(call('GETSET',$a,$n)==t)"},
    {"c", WRITES | IS_LUA | COMPARES_CLOCKS,
     "local t=call('TIME') t=t[1]*1000+t[2]/1000 call('INCR',$a) put(t>=tonumber(call('GETSET','$pw',t) or 0))"},
    {"c", IS_LUA | COMPARES_CLOCKS,
     "call('GET',$a) local w,t=call('GET','$pw'),call('TIME') put(t[1]*1000+t[2]/1000>=tonumber(w or 0))"},
    {"c", WRITES | IS_LUA, "local x=math.random(9999) call('SET',$a,x) put(call('INCRBY',$a,$n-x))"},
    {"c", IS_LUA, "put(#call('KEYS','$pc?'))"},
    {"c", WRITES | IS_LUA | COMPARES_CLOCKS,
     "call('SET',$a,$n,'EX',999999) call('SET',$b,$r,'EX',999999) put(call('PEXPIRETIME',$a)-call('PEXPIRETIME',$b)) "
     "call('PERSIST',$a) call('PERSIST',$b)"},

    {"l", WRITES | FILLS, "RPUSH $a $r $r"},
    {"l", READS_ALL, "LRANGE $a 0 -1"},
    {"l", WRITES, "LPUSH $a $n"},
    {"l", WRITES, "RPOP $a 2"},
    {"l", WRITES, "LMOVE $a $b LEFT RIGHT"},
    {"l", WRITES, "RPOPLPUSH $a $b"},
    {"l", WRITES, "LMOVE $a $k LEFT LEFT"},
    {"l", WRITES, "BLMOVE $a $b RIGHT LEFT $s"},
    {"l", WRITES, "BLPOP $a $b $c $s"},
    {"l", WRITES, "BRPOP $a $b $s"},
    {"l", WRITES, "LMPOP 3 $a $b $c LEFT COUNT 2"},
    {"l", WRITES, "BLMPOP $s 2 $a $b RIGHT COUNT 3"},
    {"l", WRITES, "SORT $a DESC STORE $b"},
    {"l", 0, "SORT_RO $a BY nosort GET $pc*"},
    {"l", WRITES | IS_LUA, "local v=call('LPOP',$a) if v then put(call('RPUSH',$b,v+$n)) end"},
    {"l", WRITES | IS_LUA, "for _,v in ipairs(call('LRANGE',$a,0,2)) do put(call('RPUSH',$b,v)) end"},
    {"l", WRITES | IS_LUA, "while call('LLEN',$a)>1 do put(call('RPOP',$a)) end"},

    {"s", WRITES | FILLS, "SADD $a m$r m$r m$r"},
    {"s", READS_ALL, "SMEMBERS $a"},
    {"s", WRITES, "SADD $a m$r m$n"},
    {"s", WRITES, "SREM $a m$r"},
    {"s", WRITES, "SMOVE $a $b m$r"},
    {"s", WRITES, "SUNIONSTORE $a $b $c"},
    {"s", WRITES, "SINTERSTORE $a $a $b"},
    {"s", WRITES, "SDIFFSTORE $a $b $c"},
    {"s", 0, "SINTER $a $b"},
    {"s", 0, "SUNION $a $b $c"},
    {"s", 0, "SDIFF $a $b"},
    {"s", 0, "SINTERCARD 3 $a $b $c"},
    {"s", WRITES | IS_LUA, "if call('SISMEMBER',$a,'m$r')==0 then put(call('SADD',$b,'m$n')) end"},
    {"s", WRITES | IS_LUA, "for i=1,call('SCARD',$a) do call('SREM',$b,call('SPOP',$a)) end"},

    {"z", WRITES | FILLS, "ZADD $a $r m$r $r m$r"},
    {"z", READS_ALL, "ZRANGE $a 0 -1 WITHSCORES"},
    {"z", WRITES, "ZINCRBY $a $n m$r"},
    {"z", WRITES, "ZUNIONSTORE $a 2 $b $c WEIGHTS 1 2"},
    {"z", WRITES, "ZINTERSTORE $a 2 $a $b AGGREGATE MAX"},
    {"z", WRITES, "ZDIFFSTORE $a 2 $b $c"},
    {"z", WRITES, "ZRANGESTORE $a $b 0 $r"},
    {"z", WRITES, "ZMPOP 3 $a $b $c MIN COUNT 2"},
    {"z", WRITES, "BZPOPMAX $a $b $s"},
    {"z", 0, "ZUNION 3 $a $b $c WITHSCORES"},
    {"z", 0, "ZINTER 2 $a $b WITHSCORES"},
    {"z", WRITES | IS_LUA, "local v=call('ZPOPMIN',$a) if v[1] then put(call('ZADD',$b,v[2]+1,v[1])) end"},

    {"h", WRITES | FILLS, "HSET $a f$r $r f$r $n"},
    {"h", READS_ALL, "HGETALL $a"},
    {"h", WRITES, "HINCRBY $a f$r $n"},
    {"h", WRITES, "HDEL $a f$r"},
    {"h", WRITES | IS_LUA, "local v=call('HGETALL',$a) if v[1] then put(call('HSET',$b,unpack(v))) end"},

    {"f", WRITES | FILLS, "HSET $a f$r $r f$r $n"},
    {"f", READS_ALL, "HMGET $a f0 f1 f2 f3"},
    {"f", READS_ALL, "HEXPIRETIME $a FIELDS 4 f0 f1 f2 f3"},
    {"f", WRITES, "HEXPIREAT $a 4$r00000000 LT FIELDS 2 f$r f$r"},
    {"f", WRITES, "HPEXPIREAT $a 1 FIELDS 2 f$r f$r"},
    {"f", WRITES, "HSETEX $a EXAT 4$r00000000 FIELDS 1 f$r $n"},
    {"f", WRITES, "HGETEX $a PERSIST FIELDS 2 f$r f$r"},
    {"f", WRITES | IS_LUA,
     "local t=call('HEXPIRETIME',$a,'FIELDS',1,'f$r')[1] put(call('HEXPIREAT',$b,math.max(t,1),'FIELDS',1,'f$r'))"},
    {"f", WRITES | IS_LUA | COMPARES_CLOCKS,
     "local function t(k) call('HSETEX',k,'EX',999999,'FIELDS',1,'g',1) "
     "local v=call('HPEXPIRETIME',k,'FIELDS',1,'g') call('HDEL',k,'g') return v[1] end put(t($a)-t($b))"},

    {"x", WRITES | FILLS, "XGROUP CREATE $a g 0 MKSTREAM"},
    {"x", WRITES | FILLS, "XADD $a 1-* f $n"},
    {"x", READS_ALL, "XRANGE $a - +"},
    {"x", READS_ALL, "XPENDING $a g"},
    {"x", WRITES, "XREADGROUP GROUP g c$r COUNT 1 STREAMS $a $b > >"},
    {"x", WRITES, "XREADGROUP GROUP g c$r BLOCK $t STREAMS $a $b $c > > >"},
    {"x", 0, "XREAD COUNT 2 STREAMS $a $b 0 1-$r"},
    {"x", WRITES, "XACK $a g 1-0 1-$r"},

    {"y", WRITES | FILLS, "PFADD $a m$r $n"},
    {"y", WRITES | READS_ALL, "PFCOUNT $a"},
    {"y", WRITES, "PFCOUNT $a $b"},
    {"y", WRITES, "PFMERGE $a $b $c"},

    {"t", WRITES | FILLS, "SET $a 1 PX $t"},
    {"t", WRITES, "MSETEX 3 $a 1 $b 1 $c 1 PX $t"},
    {"t", COUNTS_LEASES, "EXISTS $a $b $c"},
    {"t", IS_LUA, "put(call('EXISTS',$a)==call('EXISTS',$b))"},

    {"u", WRITES | FILLS, "HSETEX $a PX $t FIELDS 1 f 1"},
    {"u", WRITES | IS_LUA, "for _,k in ipairs({$a,$b,$c}) do call('HSETEX',k,'PX',$t,'FIELDS',1,'f',1) end"},
    {"u", IS_LUA, "put(call('HEXISTS',$a,'f')==call('HEXISTS',$b,'f'))"},
    {"u", IS_LUA, "put(call('HLEN',$a)==#call('HKEYS',$b))"},

    {"clszhf", WRITES, "RENAME $a $b"},
    {"clszhf", WRITES, "RENAMENX $a $b"},
    {"clszhf", WRITES, "COPY $a $b REPLACE"},
    {"clszhf", WRITES, "DEL $a $b"},
    {"clszhf", WRITES, "MOVE $a $d"},
    {"clszhf", WRITES, "COPY $a $b DB $d REPLACE"},
    {"clszhf", WRITES | IS_LUA, "call('SELECT',$d) put(call('COPY',$a,$b,'DB',0)) call('SELECT',0)"},
    {"clszhf", WRITES | IS_LUA, "if call('EXISTS',$c)+call('EXISTS',$a)<2 then call('DEL',$b) end"},
    {"clszhfxy", WRITES | IS_LUA, "if call('EXISTS',$b)+call('EXISTS',$a)<2 then call('INCR',$k) end"},
    {"clszhf", 0, "EXISTS $a $b $c"},
    {"clszhf", IS_LUA, "for i=1,40 do call('EXISTS',$a) end"},
    {"clszhf", IS_LUA, "if call('EXISTS',$a)==$r%2 then error('planned') end"},
    {"lszh", WRITES | IS_LUA, "call('INCR',$k) if call('EXISTS',$a)==1 then call('GET',$a) end"},
    {"lszh", IS_LUA | CATCHES, "put(redis.pcall('GET',$a)==false)"},
};

typedef struct text {
    char bytes[TEXT_BYTES];
    size_t len;
} text_t;

typedef enum key_style { KEY_DECLARED, KEY_LITERAL, KEY_COMPUTED, KEY_STYLES } key_style_t;

typedef struct draft {
    cake__episode_t *episode;
    cake__program_t *program;
    unsigned duration_ms;
    char type;
    unsigned order[KEYS_PER_TYPE];
    bool is_script;
    bool is_function;
    key_style_t most_hidden; /* The script names no key in a later style than this one. */
    bool script_writes;
    text_t keys; /* The script declares these keys. */
    unsigned key_count;
    text_t text;
} draft_t;

static uint32_t draw_below(const draft_t *draft, uint64_t bound)
{
    return cake__consistent_below(draft->episode->run, bound);
}

static void append(text_t *text, const char *format, ...) CAKE_PRINTF(2, 3);

static void append(text_t *text, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    text->len += (size_t)vsnprintf(text->bytes + text->len, sizeof text->bytes - text->len, format, list);
    va_end(list);
    CAKE_ASSERT(text->len < sizeof text->bytes);
}

static bool is_lease(char type)
{
    return strchr(LEASE_TYPES, type) != NULL;
}

bool cake__has_library(const cake__consistent_run_t *run)
{
    return run->sharded->library != 0 && run->demands[run->sharded->library]->outcome == CAKE__DEMAND_SUCCEEDED;
}

/* An eviction would delete a single lease. */
void cake__draw_key_types(cake__episode_t *episode)
{
    static const char types[] = "cclllsszzhfxy" LEASE_TYPES;
    const cake__consistent_run_t *run = episode->run;
    const bool has_leases = run->policy == NULL;
    const size_t lasting = strlen(types) - strlen(LEASE_TYPES);
    episode->types[0] = episode->types[1] = types[cake__consistent_below(run, has_leases ? strlen(types) : lasting)];
    if (cake__consistent_below(run, 3) == 0)
        episode->types[1] = types[cake__consistent_below(run, lasting)];
    episode->compares_clocks = is_lease(episode->types[0]);
}

/* ---- Templates --------------------------------------------------------------------------------------------------- */

/* A computed key depends on the value of the first string. A function may have kept to its declared keys in earlier
 * runs, so a pipeline promises no order for its hidden keys. */
static void append_key(draft_t *draft, char type, unsigned index)
{
    const char *prefix = draft->episode->prefix;
    key_style_t style = draft->is_script ? draw_below(draft, draft->most_hidden + 1) : KEY_DECLARED;
    if (style == KEY_COMPUTED && is_lease(type)) /* Two keys could coincide, and a write would then omit a lease. */
        style = KEY_LITERAL;
    const unsigned bit = (unsigned)(strchr(TYPES, type) - TYPES) * KEYS_PER_TYPE + index;
    draft->program->keys |= style == KEY_DECLARED ? 1u << bit : draft->is_function ? 0 : UINT32_MAX;
    if (!draft->is_script) {
        append(&draft->text, "%s%c%u", prefix, type, index);
    } else if (style == KEY_DECLARED) {
        append(&draft->keys, " %s%c%u", prefix, type, index);
        append(&draft->text, "KEYS[%u]", ++draft->key_count);
    } else if (style == KEY_LITERAL) {
        append(&draft->text, "'%s%c%u'", prefix, type, index);
    } else {
        append(&draft->text, "'%s%c'..((tonumber(call('GET','%sc0'))\tor\t0)%%3+%u)%%3", prefix, type, prefix, index);
    }
}

/* Spaces separate the words of a command, so a script gets tabs instead. */
static void expand(draft_t *draft, const char *text, size_t len)
{
    for (const char *at = text; at < text + len; at++) {
        if (*at != '$')
            append(&draft->text, "%c", *at == ' ' && draft->is_script ? '\t' : *at);
        else if (*++at >= 'a' && *at <= 'c' && draft->is_script)
            append(&draft->text, "%c", *at);
        else if (*at >= 'a' && *at <= 'c')
            append_key(draft, draft->type, draft->order[*at - 'a']);
        else if (*at == 'k')
            append_key(draft, 'c', draw_below(draft, KEYS_PER_TYPE));
        else if (*at == 'p')
            append(&draft->text, "%s", draft->episode->prefix);
        else if (*at == 'd')
            append(&draft->text, "%u", draft->episode->run->log_dbs[1]);
        else if (*at == 's')
            append(&draft->text, "%u.%03u", draft->duration_ms / 1000, draft->duration_ms % 1000);
        else
            append(&draft->text, "%u",
                   *at == 'n'   ? (unsigned)draft->program->number
                   : *at == 't' ? draft->duration_ms
                                : (unsigned)draw_below(draft, 4));
    }
}

static void draw_order(draft_t *draft)
{
    const unsigned first = draw_below(draft, KEYS_PER_TYPE), step = 1 + draw_below(draft, 2);
    for (unsigned i = 0; i < KEYS_PER_TYPE; i++)
        draft->order[i] = (first + i * step) % KEYS_PER_TYPE;
}

/* Also draws the type and the order of the keys. A lease is written only together with the others. */
static const template_t *draw_template(draft_t *draft, unsigned excluded)
{
    draw_order(draft);
    excluded |= draft->episode->run->policy != NULL ? LEAVES_TTL : 0;
    for (;;) {
        draft->type = draw_below(draft, 6) == 0 ? (char)'c' : draft->episode->types[draw_below(draft, 2)];
        for (size_t tries = 0; tries < CAKE_COUNT_OF(templates); tries++) {
            const template_t *template = &templates[draw_below(draft, CAKE_COUNT_OF(templates))];
            if (strchr(template->types, draft->type) != NULL &&
                (template->flags & (excluded | (is_lease(draft->type) ? FILLS : 0))) == 0)
                return template;
        }
    }
}

static void end_command(draft_t *draft)
{
    cake__put_redis_command(&draft->program->commands, draft->text.bytes);
    draft->program->count++;
    draft->text.len = 0;
}

static void add_command(draft_t *draft, const template_t *template)
{
    draft->program->writes |= (template->flags & WRITES) != 0;
    draft->program->counts_leases |= (template->flags & COUNTS_LEASES) != 0;
    expand(draft, template->text, strlen(template->text));
    end_command(draft);
}

/* ---- Scripts ----------------------------------------------------------------------------------------------------- */

static void add_statement(draft_t *draft, const template_t *template)
{
    draft->script_writes |= (template->flags & WRITES) != 0;
    draft->episode->compares_clocks |= (template->flags & COMPARES_CLOCKS) != 0;
    append(&draft->text, "do\t");
    for (unsigned i = 0; i < KEYS_PER_TYPE; i++) {
        if (strstr(template->text, (const char[]){'$', (char)('a' + i), '\0'}) == NULL)
            continue;
        append(&draft->text, "local\t%c=", 'a' + i);
        append_key(draft, draft->type, draft->order[i]);
        append(&draft->text, ";");
    }
    if ((template->flags & IS_LUA) != 0) {
        expand(draft, template->text, strlen(template->text));
        append(&draft->text, "\tend\t");
        return;
    }
    append(&draft->text, "put(call(");
    for (const char *word = template->text; *word != '\0'; word += strspn(word, " ")) {
        const size_t len = strcspn(word, " ");
        const char *quote = word[0] == '$' && strchr("abck", word[1]) != NULL ? "" : "'";
        append(&draft->text, "%s%s", word == template->text ? "" : ",", quote);
        expand(draft, word, len);
        append(&draft->text, "%s", quote);
        word += len;
    }
    append(&draft->text, "))end\t");
}

static void add_script(draft_t *draft)
{
    const bool only_reads = draw_below(draft, 4) == 0;
    const cake__consistent_run_t *run = draft->episode->run;
    const unsigned excluded = COUNTS_LEASES | (only_reads ? WRITES : 0) | (cake__may_scripts_fail(run) ? CATCHES : 0);
    draft->is_script = true;
    draft->is_function = cake__has_library(run) && draw_below(draft, 3) == 0;
    draft->script_writes = false;
    draft->most_hidden = draw_below(draft, KEY_STYLES);
    draft->keys.len = draft->key_count = 0;
    draft->keys.bytes[0] = '\0';
    append(&draft->text, "local\tr,call={},redis.call;local\tfunction\tput(v)r[#r+1]=v\tend\t");
    for (uint32_t left = 1 + draw_below(draft, 3); left > 0; left--)
        add_statement(draft, draw_template(draft, excluded));
    append(&draft->text, "return\tr");
    const text_t body = draft->text;
    const char *suffix = only_reads && draw_below(draft, 2) == 0 ? "_RO" : "";
    draft->text.len = 0;
    if (draft->is_function)
        append(&draft->text, "FCALL%s run%s %u%s %s", suffix, suffix, draft->key_count, draft->keys.bytes, body.bytes);
    else
        append(&draft->text, "EVAL%s %s %u%s", suffix, body.bytes, draft->key_count, draft->keys.bytes);
    draft->program->calls_function |= draft->is_function;
    draft->program->writes |= draft->script_writes;
    draft->is_script = false;
    end_command(draft);
}

/* ---- Programs ---------------------------------------------------------------------------------------------------- */

/* Some keys start empty, unless they are streams or leases. */
static void add_for_each_key(draft_t *draft, unsigned flag)
{
    for (const char *type = TYPES; *type != '\0'; type++) {
        if (*type != 'c' && memchr(draft->episode->types, *type, sizeof draft->episode->types) == NULL)
            continue;
        draft->type = *type;
        for (unsigned key = 0; key < KEYS_PER_TYPE; key++) {
            draft->order[0] = key;
            if (flag == FILLS && key > 0 && strchr("x" LEASE_TYPES, *type) == NULL && draw_below(draft, 3) == 0)
                continue;
            for (const template_t *template = templates; template <templates + CAKE_COUNT_OF(templates); template ++) {
                if (template->types[0] == *type && (template->flags & flag) != 0)
                    add_command(draft, template);
            }
        }
    }
}

static void add_final_reads(draft_t *draft)
{
    add_for_each_key(draft, READS_ALL);
    if (draft->episode->run->log_dbs[1] == 0)
        return;
    add_command(draft, &(template_t){.text = "SELECT $d"});
    add_for_each_key(draft, READS_ALL);
    add_command(draft, &(template_t){.text = "SELECT 0"});
}

static void add_transaction(draft_t *draft)
{
    for (uint32_t left = 1 + draw_below(draft, 3); left > 0; left--) {
        if (!cake__may_scripts_fail(draft->episode->run) && draw_below(draft, 2) == 0)
            add_script(draft);
        else
            add_command(draft, draw_template(draft, IS_LUA | COUNTS_LEASES));
    }
}

static void add_watch(draft_t *draft)
{
    draft->type = draft->episode->types[draw_below(draft, 2)];
    if (strchr(WATCHED_TYPES, draft->type) == NULL)
        draft->type = 'c';
    draw_order(draft);
    add_command(draft, &(template_t){.text = draw_below(draft, 2) == 0 ? "WATCH $a" : "WATCH $a $k"});
}

/* Reads the whole value of a key that the previous program has watched. */
static void add_watched_read(draft_t *draft)
{
    const unsigned bit = 31u - (unsigned)__builtin_clz(draft->program[-1].keys);
    const template_t *read = templates;
    draft->type = TYPES[bit / KEYS_PER_TYPE];
    draft->order[0] = bit % KEYS_PER_TYPE;
    while (read->types[0] != draft->type || (read->flags & READS_ALL) == 0)
        read++;
    add_command(draft, read);
}

void cake__draw_program(cake__episode_t *episode, cake__program_t *program)
{
    const cake__program_role_t role = program->role;
    draft_t draft = {.episode = episode, .program = program};
    const uint32_t choice = draw_below(&draft, 10);
    draft.duration_ms = 1 + draw_below(&draft, 20 * episode->run->trial->plan.latency_max_ns / CAKE_NS_PER_MS);
    program->is_transaction =
        role == CAKE__USES_KEYS ? choice < 2 : role != CAKE__WATCHES_KEY && role != CAKE__READS_WATCHED_KEY;
    if (role == CAKE__WATCHES_KEY)
        add_watch(&draft);
    else if (role == CAKE__READS_WATCHED_KEY)
        add_watched_read(&draft);
    else if (role == CAKE__FILLS_KEYS)
        add_for_each_key(&draft, FILLS);
    else if (role == CAKE__READS_KEYS)
        add_final_reads(&draft);
    else if (program->is_transaction)
        add_transaction(&draft);
    else if (choice < 6)
        add_script(&draft);
    else
        add_command(&draft, draw_template(&draft, IS_LUA));
}
