/* geo.c has the geospatial commands, which store locations as members of a sorted set. The map is a grid of 2^26 by
 * 2^26 cells. As in Redis, a score interleaves the bits of a cell's column and row. Each aligned square of 2^n by 2^n
 * cells is therefore a range of scores, and a search reads the few squares that cover its area. */
#include <math.h>
#include <stdio.h>

#include "resp/commands/args.h"
#include "resp/commands/listing.h"
#include "types/engine/direct.h"

#define GRID_BITS     26
#define LONGITUDE_MAX 180.0
#define LATITUDE_MAX  85.05112878 /* The Web Mercator projection ends here. */
#define RADIUS_M      6372797.560856
#define RADIANS       (M_PI / 180)

/* The variant of a row says how the command differs from GEOPOS or GEOSEARCH. */
enum { AS_GEOHASH = 1, AROUND_POINT, AROUND_MEMBER };

typedef struct {
    double longitude, latitude;
} point_t;

/* ---- The grid ---------------------------------------------------------------------------------------------------- */

/* Returns a column or row. Outside the map, the result is negative or greater than every valid one. */
static int64_t line_of(double degrees, double most)
{
    return (int64_t)floor((degrees + most) / (2 * most) * (1 << GRID_BITS));
}

static int64_t line_within(double degrees, double most)
{
    return (int64_t)cake__min_u64((uint64_t)line_of(fmax(degrees, -most), most), (1u << GRID_BITS) - 1);
}

static uint64_t cell_at(int64_t column, int64_t row)
{
    uint64_t cell = 0;
    for (int i = 0; i < GRID_BITS; i++)
        cell |= ((uint64_t)column >> i & 1) << (2 * i + 1) | ((uint64_t)row >> i & 1) << 2 * i;
    return cell;
}

static uint64_t cell_of(point_t point, double latitude_max)
{
    return cell_at(line_within(point.longitude, LONGITUDE_MAX), line_within(point.latitude, latitude_max));
}

static double middle_of(uint64_t bits, double most)
{
    uint64_t line = 0;
    for (int i = 0; i < GRID_BITS; i++)
        line |= (bits >> 2 * i & 1) << i;
    const double low = (double)line / (1 << GRID_BITS) * (2 * most) - most;
    const double high = (double)(line + 1) / (1 << GRID_BITS) * (2 * most) - most;
    return (low + high) / 2; /* The mean of the edges rounds as in Redis, and clients compare every digit. */
}

static point_t point_of(double score)
{
    uint64_t cell = score >= 0 && score < 0x1p63 ? (uint64_t)score : 0;
    return (point_t){middle_of(cell >> 1, LONGITUDE_MAX), middle_of(cell, LATITUDE_MAX)};
}

static double meters_between(point_t a, point_t b)
{
    const double north = sin((b.latitude * RADIANS - a.latitude * RADIANS) / 2);
    const double east = sin((b.longitude * RADIANS - a.longitude * RADIANS) / 2);
    return 2 * RADIUS_M *
           asin(fmin(1, sqrt(north * north + cos(a.latitude * RADIANS) * cos(b.latitude * RADIANS) * east * east)));
}

/* ---- Arguments and replies --------------------------------------------------------------------------------------- */

static bool parse_point(cake__resp_call_t *call, const cake_slice_t *args, point_t *out)
{
    if (!cake__arg_double(call, args[0], &out->longitude) || !cake__arg_double(call, args[1], &out->latitude))
        return false;
    bool is_on_map = fabs(out->longitude) <= LONGITUDE_MAX && fabs(out->latitude) <= LATITUDE_MAX;
    if (!is_on_map)
        cake__reply_error(&call->reply, "ERR invalid longitude,latitude pair %f,%f", out->longitude, out->latitude);
    return is_on_map;
}

static bool parse_unit(cake__resp_call_t *call, cake_slice_t arg, double *meters)
{
    static const char *const names[] = {"m", "km", "ft", "mi", NULL};
    static const double lengths[] = {1, 1, 1000, 0.3048, 1609.34};
    int unit = cake__arg_index(arg, names);
    *meters = lengths[unit + 1];
    return unit >= 0 || cake__reject(call, "ERR unsupported unit provided. please use M, KM, FT, MI");
}

static bool find_point(cake__resp_call_t *call, cake_slice_t key, cake_slice_t name, point_t *out)
{
    cake__element_t member;
    bool exists = cake__element_get(call->txn, CAKE__KEY_SORTED, key, name, &member);
    *out = point_of(exists ? cake__entry_of(CAKE__KEY_SORTED, &member).score : 0);
    return exists;
}

static void reply_point(const cake__reply_t *reply, point_t point)
{
    cake__reply_array(reply, 2);
    cake__reply_double(reply, point.longitude);
    cake__reply_double(reply, point.latitude);
}

static void reply_distance(const cake__reply_t *reply, double distance)
{
    char text[32];
    (void)snprintf(text, sizeof text, "%.4f", distance);
    cake__reply_text(reply, text);
}

/* Replies with the standard geohash, whose map extends to the poles. */
static void reply_hash(const cake__reply_t *reply, point_t point)
{
    uint64_t cell = cell_of(point, 90);
    char text[] = "00000000000";
    for (int i = 0; i < 10; i++)
        text[i] = "0123456789bcdefghjkmnpqrstuvwxyz"[cell >> (2 * GRID_BITS - 5 * (i + 1)) & 31];
    cake__reply_text(reply, text);
}

/* ---- Single members ---------------------------------------------------------------------------------------------- */

static void run_geoadd(cake__resp_call_t *call)
{
    static const char *const names[] = {"nx", "xx", "ch", NULL};
    enum { IF_MISSING = 1, IF_EXISTS = 2, COUNTS_CHANGED = 4 };
    const cake_slice_t key = call->argv[1];
    unsigned options = 0;
    size_t first = 2;
    int64_t added = 0, changed = 0;
    point_t point, old;
    for (int option; first < call->argc && (option = cake__arg_index(call->argv[first], names)) >= 0; first++)
        options |= 1u << option;
    if ((first == call->argc || (call->argc - first) % 3 != 0 || (~options & (IF_MISSING | IF_EXISTS)) == 0) &&
        !cake__syntax_error(call))
        return;
    for (size_t i = first; i < call->argc; i += 3) {
        if (!parse_point(call, call->argv + i, &point))
            return;
    }
    if (!cake__check_type(call, key, CAKE__KEY_SORTED))
        return;
    if ((options & IF_EXISTS) == 0)
        cake__notify_new(call, key);
    for (size_t i = first; i < call->argc && parse_point(call, call->argv + i, &point); i += 3) {
        uint64_t cell = cell_of(point, LATITUDE_MAX);
        bool exists = find_point(call, key, call->argv[i + 2], &old);
        if ((options & (exists ? IF_MISSING : IF_EXISTS)) != 0)
            continue;
        cake__entry_put(call->txn, CAKE__KEY_SORTED, key,
                        &(cake__entry_t){.name = call->argv[i + 2], .score = (double)cell});
        added += !exists;
        changed += !exists || cell != cell_of(old, LATITUDE_MAX);
    }
    if (changed > 0)
        cake__notify_change(call, CAKE__KEY_SORTED, "zadd", key);
    cake__reply_integer(&call->reply, (options & COUNTS_CHANGED) != 0 ? changed : added);
}

static void run_geopos(cake__resp_call_t *call)
{
    const bool as_hash = call->command->variant == AS_GEOHASH;
    point_t point;
    if (!cake__check_type(call, call->argv[1], CAKE__KEY_SORTED))
        return;
    cake__reply_array(&call->reply, call->argc - 2);
    for (size_t i = 2; i < call->argc; i++) {
        if (find_point(call, call->argv[1], call->argv[i], &point))
            (as_hash ? reply_hash : reply_point)(&call->reply, point);
        else
            (as_hash ? cake__reply_null : cake__reply_null_array)(&call->reply);
    }
}

static void run_geodist(cake__resp_call_t *call)
{
    double unit_m = 1;
    point_t a, b;
    if ((call->argc > 5 && !cake__syntax_error(call)) ||
        (call->argc == 5 && !parse_unit(call, call->argv[4], &unit_m)) ||
        !cake__check_type(call, call->argv[1], CAKE__KEY_SORTED))
        return;
    if (find_point(call, call->argv[1], call->argv[2], &a) && find_point(call, call->argv[1], call->argv[3], &b))
        reply_distance(&call->reply, meters_between(a, b) / unit_m);
    else
        cake__reply_null(&call->reply);
}

/* ---- Searches ---------------------------------------------------------------------------------------------------- */

/* The options of a search are in the order of their names in parse_search. */
enum {
    WITH_DISTANCE,
    WITH_SCORE,
    WITH_POINT,
    ASCENDING,
    DESCENDING,
    ANY,
    COUNT,
    STORE_DISTANCE,
    FROM_MEMBER,
    FROM_POINT,
    BY_RADIUS,
    BY_BOX,
    OPTIONS
};

typedef struct {
    cake_slice_t key;
    size_t target;       /* The key at this position receives the result. The value 0 means that nothing is stored. */
    bool is_radius_form; /* The command is GEORADIUS or a variant, which have no options for the center and area. */
    bool has[OPTIONS];
    point_t center;
    double north_m, east_m; /* The area extends this far from its center. */
    double unit_m;
    int64_t most;
} search_t;

static bool parse_area(cake__resp_call_t *call, const cake_slice_t *args, bool is_box, search_t *search)
{
    if (!cake__arg_double(call, args[0], &search->east_m) || !cake__arg_double(call, args[is_box], &search->north_m))
        return false;
    if (search->east_m < 0 || search->north_m < 0)
        return cake__reject(call, is_box ? "ERR height or width cannot be negative" : "ERR radius cannot be negative");
    if (!parse_unit(call, args[1 + is_box], &search->unit_m))
        return false;
    search->east_m = fmin(search->east_m * search->unit_m / (1 + is_box), M_PI * RADIUS_M);
    search->north_m = fmin(search->north_m * search->unit_m / (1 + is_box), M_PI * RADIUS_M);
    return true;
}

/* `args` points to the arguments after the name of the option. */
static bool parse_option(cake__resp_call_t *call, int option, const cake_slice_t *args, search_t *search)
{
    switch (option) {
    case COUNT:
        return cake__arg_at_least(call, *args, 1, "ERR COUNT must be > 0", &search->most);
    case FROM_MEMBER:
        return find_point(call, search->key, *args, &search->center) ||
               cake__key_kind(call->txn, search->key) == CAKE__KEY_NONE ||
               cake__reject(call, "ERR could not decode requested zset member");
    case FROM_POINT:
        return parse_point(call, args, &search->center);
    case BY_RADIUS:
    case BY_BOX:
        return parse_area(call, args, option == BY_BOX, search);
    default:
        return true;
    }
}

static bool is_store_option(cake_slice_t arg)
{
    return cake__arg_is(arg, "store") || cake__arg_is(arg, "storedist");
}

/* Finds the key of the last STORE or STOREDIST. The only other option with a value is COUNT, which has a number. */
static size_t find_store_key(const cake__command_t *command, const cake_slice_t *argv, size_t argc, size_t after)
{
    size_t target = 0;
    for (size_t i = (size_t)-command->arity; i + 1 < argc; i++) {
        if (is_store_option(argv[i]))
            target = ++i;
    }
    return target > after ? target : 0;
}

static unsigned refine_georadius(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    return command->flags | (find_store_key(command, argv, argc, 0) != 0 ? CMD_WRITE : 0);
}

/* Parses the options from argument `i` on. */
static bool parse_search(cake__resp_call_t *call, size_t i, search_t *search)
{
    const bool stores = search->target != 0;
    static const char *const names[] = {"withdist",  "withhash",   "withcoord",  "asc",      "desc",  "any", "count",
                                        "storedist", "frommember", "fromlonlat", "byradius", "bybox", NULL};
    static const size_t args[OPTIONS] = {
        [COUNT] = 1, [FROM_MEMBER] = 1, [FROM_POINT] = 2, [BY_RADIUS] = 2, [BY_BOX] = 3};
    bool *has = search->has;
    for (; i < call->argc; i++) {
        int option = cake__arg_index(call->argv[i], names);
        if (search->is_radius_form && i < search->target && is_store_option(call->argv[i])) {
            has[STORE_DISTANCE] = option == STORE_DISTANCE;
            i++;
            continue;
        }
        if (option < 0 || i + args[option] >= call->argc || (option == STORE_DISTANCE && !stores) ||
            (search->is_radius_form && option >= STORE_DISTANCE))
            return cake__syntax_error(call);
        has[option] = true;
        if ((has[FROM_MEMBER] && has[FROM_POINT]) || (has[BY_RADIUS] && has[BY_BOX]))
            return cake__syntax_error(call);
        if (!parse_option(call, option, call->argv + i + 1, search))
            return false;
        i += args[option];
    }
    if (stores && (has[WITH_DISTANCE] || has[WITH_SCORE] || has[WITH_POINT])) {
        cake__reply_error(&call->reply, "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
                          search->is_radius_form ? "STORE option in GEORADIUS" : "GEOSEARCHSTORE");
        return false;
    }
    if (!has[FROM_MEMBER] && !has[FROM_POINT])
        return cake__reject(call, "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH");
    if (!has[BY_RADIUS] && !has[BY_BOX])
        return cake__reject(call, "ERR exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH");
    return !has[ANY] || has[COUNT] || cake__reject(call, "ERR the ANY argument requires COUNT argument");
}

static bool is_within(const search_t *search, point_t point)
{
    if (!search->has[BY_BOX])
        return meters_between(search->center, point) <= search->east_m;
    return fabs(point.latitude - search->center.latitude) * RADIANS * RADIUS_M <= search->north_m &&
           meters_between((point_t){search->center.longitude, point.latitude}, point) <= search->east_m;
}

/* The value of a resulting entry is the member's score. The score of the entry is its distance, which is negated if the
 * farthest member comes first. */
static void read_square(const search_t *search, const cake__order_t *order, uint64_t cell, int bits,
                        cake__listing_t *out)
{
    uint64_t first;
    (void)cake__score_sortable((double)cell, &first);
    cake__order_walk_t walk = cake__order_from(order, cake__order_place(order, first, cake__slice("", 0)), false);
    while (walk.left > 0 && out->txn->err == 0 && !(search->has[ANY] && out->count == (uint64_t)search->most)) {
        const cake__scored_t *member = cake__order_next(&walk);
        double score = cake__score_of(member->score);
        if (score >= (double)(cell + (UINT64_C(1) << 2 * bits)))
            return;
        const point_t point = point_of(score);
        if (is_within(search, point))
            (void)cake__listing_add(
                out, &(cake__entry_t){.name = member->name,
                                      .value = cake__slice(&score, sizeof score),
                                      .score = meters_between(search->center, point) /
                                               (search->has[DESCENDING] ? -search->unit_m : search->unit_m)});
    }
}

/* The closer the area comes to a pole, the more degrees of longitude it spans. Columns wrap around the earth. */
static void read_squares(const search_t *search, cake__listing_t *out)
{
    const cake__order_t *order = cake__elements_order(out->txn, CAKE__KEY_SORTED, search->key);
    const point_t center = search->center;
    double high = search->north_m / RADIUS_M / RADIANS, farthest = fmin(fabs(center.latitude) + high, LATITUDE_MAX);
    double wide = 2 * asin(fmin(1, sin(search->east_m / RADIUS_M / 2) / cos(farthest * RADIANS))) / RADIANS;
    int64_t west = line_of(center.longitude + 360 - wide, LONGITUDE_MAX),
            east = line_of(center.longitude + 360 + wide, LONGITUDE_MAX);
    int64_t south = line_within(center.latitude - high, LATITUDE_MAX),
            north = line_within(center.latitude + high, LATITUDE_MAX);
    int bits = 0;
    while ((east - west) >> bits > 3 || (north - south) >> bits > 3)
        bits++;
    for (int64_t column = west >> bits; column <= east >> bits && column - (west >> bits) < 1 << (GRID_BITS - bits);
         column++) {
        for (int64_t row = south >> bits; row <= north >> bits; row++)
            read_square(search, order, cell_at(column << bits, row << bits), bits, out);
    }
}

static double stored_score(const cake__entry_t *entry)
{
    double score;
    memcpy(&score, entry->value.data, sizeof score);
    return score;
}

static void reply_found(const cake__reply_t *reply, const search_t *search, const cake__listing_t *found)
{
    const bool *has = search->has;
    size_t more = (size_t)has[WITH_DISTANCE] + has[WITH_SCORE] + has[WITH_POINT];
    cake__reply_array(reply, found->count);
    for (size_t i = 0; i < found->count; i++) {
        const cake__entry_t *entry = &found->entries[i];
        if (more > 0)
            cake__reply_array(reply, 1 + more);
        cake__reply_bulk(reply, entry->name);
        if (has[WITH_DISTANCE])
            reply_distance(reply, fabs(entry->score));
        if (has[WITH_SCORE])
            cake__reply_integer(reply, (int64_t)stored_score(entry));
        if (has[WITH_POINT])
            reply_point(reply, point_of(stored_score(entry)));
    }
}

/* The server treats GEORADIUS as a read, so that it stays available to read-only users and scripts. Only a consistent
 * database can add a write to such a command. */
static bool may_store_radius(cake__resp_call_t *call)
{
    if (!call->db.has_dataset)
        return cake__reject(call, "ERR STORE and STOREDIST are not supported: use GEOSEARCHSTORE");
    if (call->txn->direct->full_disk != NULL)
        cake__direct_reject_growth(call->txn, call->txn->direct->full_disk);
    return !call->txn->direct->is_full || cake__reject(call, CAKE__OVER_MAXMEMORY);
}

/* GEORADIUS and GEORADIUSBYMEMBER have the center and the radius after the key, without option names. */
static bool parse_command(cake__resp_call_t *call, bool stores, search_t *search)
{
    int from = call->command->variant == AROUND_MEMBER ? FROM_MEMBER : FROM_POINT;
    size_t area = from == FROM_MEMBER ? 3 : 4;
    if (!cake__check_type(call, search->key, CAKE__KEY_SORTED))
        return false;
    if (call->command->variant == 0)
        return parse_search(call, 2 + stores, search);
    search->is_radius_form = search->has[from] = search->has[BY_RADIUS] = true;
    search->target = cake__next_key(call, 1);
    return parse_option(call, from, call->argv + 2, search) && parse_area(call, call->argv + area, false, search) &&
           parse_search(call, area + 2, search) && (search->target == 0 || may_store_radius(call));
}

static void run_search(cake__resp_call_t *call)
{
    const bool stores = cake__has_flag(call, CMD_WRITE);
    search_t search = {.key = call->argv[1 + stores], .target = stores, .most = INT64_MAX};
    cake__listing_t found;
    if (!parse_command(call, stores, &search))
        return;
    cake__listing_init(&found, call);
    read_squares(&search, &found);
    if (search.has[ASCENDING] || search.has[DESCENDING] || (search.has[COUNT] && !search.has[ANY]))
        cake__listing_sort(&found, true);
    found.count = call->txn->err != 0 ? 0 : (size_t)cake__min_u64(found.count, (uint64_t)search.most);
    for (size_t i = 0; i < found.count && search.target != 0; i++)
        found.entries[i].score =
            search.has[STORE_DISTANCE] ? fabs(found.entries[i].score) : stored_score(&found.entries[i]);
    if (search.target != 0)
        cake__listing_store(&found, call, CAKE__KEY_SORTED, call->argv[search.target],
                            stores ? "geosearchstore" : "georadiusstore");
    else
        reply_found(&call->reply, &search, &found);
    cake__listing_free(&found);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

#define GEO_UNIT    "(M|KM|FT|MI)"
#define GEO_DETAILS "[WITHCOORD] [WITHDIST] [WITHHASH]"
#define GEO_ORDER   "[COUNT count [ANY]] [ASC|DESC]"
#define GEO_AREA                                                                                                       \
    "(FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS radius " GEO_UNIT "|BYBOX width height " GEO_UNIT ")"

/* clang-format off */
const cake__command_t cake__geo_commands[] = {
    {"geoadd", run_geoadd, -5, CMD_WRITE, GROUP_GEO, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key [NX|XX] [CH] (longitude latitude member)...", "Adds members with their coordinates."},
    {"geodist", run_geodist, -4, CMD_READONLY, GROUP_GEO, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key member other-member [M|KM|FT|MI]", "Measures the distance between two members."},
    {"geohash", run_geopos, -2, CMD_READONLY, GROUP_GEO, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [member...]", "Returns the geohashes of members.", .variant = AS_GEOHASH},
    {"geopos", run_geopos, -2, CMD_READONLY, GROUP_GEO, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [member...]", "Returns the coordinates of members."},
    {"georadius", run_search, -6, CMD_READONLY | CMD_MAY_WRITE, GROUP_GEO,
     {KEY(1, KEY_RO | KEY_ACCESS), KEY_AFTER("STORE", 6, KEY_OW | KEY_UPDATE),
      KEY_AFTER("STOREDIST", 6, KEY_OW | KEY_UPDATE)},
     "key longitude latitude radius " GEO_UNIT " " GEO_DETAILS " " GEO_ORDER
     " [STORE destination|STOREDIST destination]",
     "Finds the members near a point.", .variant = AROUND_POINT, .categories = ACL_WRITE | ACL_GEO,
     .refine_flags = refine_georadius, .find_key = find_store_key, .doc_right = "read (write for `STORE`)"},
    {"georadius_ro", run_search, -6, CMD_READONLY, GROUP_GEO, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key longitude latitude radius " GEO_UNIT " " GEO_DETAILS " " GEO_ORDER, "Works like GEORADIUS without STORE.",
     .variant = AROUND_POINT},
    {"georadiusbymember", run_search, -5, CMD_READONLY | CMD_MAY_WRITE, GROUP_GEO,
     {KEY(1, KEY_RO | KEY_ACCESS), KEY_AFTER("STORE", 5, KEY_OW | KEY_UPDATE),
      KEY_AFTER("STOREDIST", 5, KEY_OW | KEY_UPDATE)},
     "key member radius " GEO_UNIT " " GEO_DETAILS " " GEO_ORDER " [STORE destination|STOREDIST destination]",
     "Finds the members near a member.", .variant = AROUND_MEMBER, .categories = ACL_WRITE | ACL_GEO,
     .refine_flags = refine_georadius, .find_key = find_store_key, .doc_right = "read (write for `STORE`)"},
    {"georadiusbymember_ro", run_search, -5, CMD_READONLY, GROUP_GEO, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key member radius " GEO_UNIT " " GEO_DETAILS " " GEO_ORDER, "Works like GEORADIUSBYMEMBER without STORE.",
     .variant = AROUND_MEMBER},
    {"geosearch", run_search, -7, CMD_READONLY, GROUP_GEO, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key " GEO_AREA " " GEO_ORDER " " GEO_DETAILS, "Finds the members in a circle or box."},
    {"geosearchstore", run_search, -8, CMD_WRITE | CMD_VALIDATED, GROUP_GEO,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY(2, KEY_RO | KEY_ACCESS)},
     "destination source " GEO_AREA " " GEO_ORDER " [STOREDIST]", "Stores the result of GEOSEARCH."},
    {NULL},
};
/* clang-format on */
