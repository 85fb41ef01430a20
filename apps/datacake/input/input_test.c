/* Files of documents, as people have them: each gives the lines that the server takes, or one line with the cause. */
#include "input/input.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

typedef struct sample {
    const char *name, *text; /* of the file; and what is in it */
    const char *lines;       /* "3:" and so on stand for refused ones */
    const char *key_field, *value_field;
    format_kind_t kind;
    size_t len; /* of text, if it has zeros */
} sample_t;

#define MUG      "{\"key\":\"mug\",\"value\":\"Blue\"}\n"
#define JUG      "{\"key\":\"jug\",\"value\":\"Red\"}\n"
#define ETCD_MUG "{\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":2,\"version\":1,\"value\":\"Qmx1ZQ==\"}"
#define ETCD_JUG "{\"key\":\"anVn\",\"create_revision\":3,\"mod_revision\":3,\"version\":1,\"value\":\"UmVk\"}"

#define GIVES(file, content, expected, ...)                                                                            \
    {                                                                                                                  \
        .name = file, .text = content, .lines = expected, __VA_ARGS__                                                  \
    }

static const sample_t samples[] = {
    GIVES("a.ndjson", MUG JUG, MUG JUG),
    GIVES("a.ndjson", MUG "\n" JUG, MUG JUG),
    GIVES("a.ndjson", "{\"key\":\"mug\",\"value\":\"Bl\n" JUG,
          "{\"key\":\"mug\",\"value\":\"Bl\n" JUG), /* the server says why */
    GIVES("a.ndjson", "oh\n" JUG, "oh\n" JUG),
    GIVES("a.ndjson", "{\"key\":\"mug\",\"value\":\n" JUG MUG, "{\"key\":\"mug\",\"value\":\n" JUG MUG),
    GIVES("array.json", "[" MUG "," JUG "]", MUG JUG),
    GIVES("array.json", "[{\"key\":\"mug\",\"value\":\"Blue\"},{\"key\":\"jug\",\"value\":\"Red\"}]\n", MUG JUG),
    GIVES("array.json", "[]", ""),
    GIVES("pretty.json",
          "{\n  \"key\": \"mug\",\n  \"value\": \"Blue\"\n}\n{\n  \"key\": \"jug\",\n  \"value\": \"Red\"\n}\n",
          MUG JUG),
    GIVES("pretty.json", "{ \"key\": \"mug\"\n, \"value\": {\"a\": [1,\n 2.50]} }",
          "{\"key\":\"mug\",\"value\":{\"a\":[1,2.50]}}\n"),
    GIVES("bad.json", "[\n{\"key\":\"mug\",\n\"value\":\"Bl\nue\"},\n" JUG "]",
          "{\"key\":\"mug\",\"value\":\"Bl\tue\"}\n" JUG),
    GIVES("scalars.json", "[1, \"x\" ,true]", "1\n\"x\"\ntrue\n"),
    GIVES("stray.json", "[{}]}" JUG, "{}\n}\n" JUG),
    GIVES("a.tsv", "mug\tBlue\n\njug\tRed", MUG JUG),
    GIVES("A.TSV", "mug\tBlue\nno tab\njug\tRed", MUG "2:" JUG),
    GIVES("words", "mug\tBlue\njug\tRed\n", MUG JUG),
    GIVES("escapes.tsv", "a\\tb\tc\\\\d\n", "{\"key\":\"a\\tb\",\"value\":\"c\\\\d\"}\n"),
    GIVES("json.tsv", "a\t{\"x\":\"\\\\d\\n\"}\n",
          "{\"key\":\"a\",\"value\":\"{\\\"x\\\":\\\"\\\\\\\\d\\\\n\\\"}\"}\n"),
    GIVES("excel.txt", "m\0u\0g\0\t\0\"\0B\0\"\0\"\0l\0,\0\"\0\r\0\n\0", "{\"key\":\"mug\",\"value\":\"B\\\"l,\"}\n",
          .len = 26),
    GIVES("cells.txt", "m\0u\0g\0\t\0\"\0B\0\n\0b\0\"\0\r\0\n\0", "{\"key\":\"mug\",\"value\":\"B\\nb\"}\n", .len = 22),
    GIVES("cells.tsv", "\"mug\"\t\"Blue\"\n\"5\"\"\"\ta\\tb\n\"a\" or \"b\"\t\"c\"\n",
          MUG "{\"key\":\"5\\\"\",\"value\":\"a\\tb\"}\n{\"key\":\"\\\"a\\\" or \\\"b\\\"\",\"value\":\"c\"}\n"),
    GIVES("named.tsv", "Products\t\n\t\nValue\tKey \nBlue\tmug\n", MUG),
    GIVES("columns.tsv", "sku\tname\tprice\nmug\tBlue\t3\n", MUG, .key_field = "sku", .value_field = "name"),
    GIVES("tabs.tsv", "mug\tBlue\t3\n", "{\"key\":\"mug\",\"value\":\"Blue\\t3\"}\n"),
    GIVES("a.csv", "key,value\nmug,Blue\njug,Red\n", MUG JUG),
    GIVES("semicolons.csv", "Stock;\n\nKey;Value\nmug;Blue\n;\njug;\"Red\"\n", MUG JUG),
    GIVES("keyless.csv", "key,value\nmug,Blue\n,Green\njug,Red\n", MUG "3:" JUG),
    GIVES("keyless.tsv", "mug\tBlue\n\tGreen\njug\tRed\n", MUG "2:" JUG),
    GIVES("keyless.ndjson", "{\"id\":\"\",\"name\":\"Green\"}\n{\"id\":\"jug\",\"name\":\"Red\"}\n", "1:" JUG,
          .key_field = "id", .value_field = "name"),
    GIVES("sep.csv", "sep=|\nkey|value\nmug|Blue\n", MUG),
    GIVES("rows.csv", "sku,name\na1,\"Mug, \"\"blue\"\"\nlarge\"\n",
          "{\"key\":\"a1\",\"value\":\"{\\\"sku\\\":\\\"a1\\\",\\\"name\\\":\\\"Mug, "
          "\\\\\\\"blue\\\\\\\"\\\\nlarge\\\"}\"}\n",
          "sku"),
    GIVES("rows.csv", "sku,name,price\na1,Mug,3\na2,Jug\n",
          "{\"key\":\"a1\",\"value\":\"Mug\"}\n3:", .key_field = "SKU", .value_field = "name"),
    GIVES("spaces.csv", "sku, name \na1, Mug\n",
          "{\"key\":\"a1\",\"value\":\"{\\\"sku\\\":\\\"a1\\\",\\\"name\\\":\\\"Mug\\\"}\"}\n", .key_field = "sku"),
    GIVES("fields.json", "[{\"id\": 7, \"name\": \"Mug\"}, {\"name\": \"Jug\"}]",
          "{\"key\":\"7\",\"value\":\"Mug\"}\n1:", .key_field = "id", .value_field = "name"),
    GIVES("prices.ndjson", "{\"id\":12345678901234567890,\"price\":19.90}\n",
          "{\"key\":\"12345678901234567890\",\"value\":\"19.90\"}\n", .key_field = "id", .value_field = "price"),
    GIVES("etcd.json",
          "{\"header\":{\"revision\":5},\"kvs\":[{\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":2,"
          "\"version\":1,"
          "\"value\":\"Qmx1ZQ==\"},{\"key\":\"anVn\",\"create_revision\":2,\"mod_revision\":2,\"version\":1,\"value\":"
          "\"UmVk\"}],\"count\":2}\n",
          MUG JUG),
    GIVES("sorted.json",
          "{\"count\":1,\"header\":{\"revision\":5},\"kvs\":[{\"create_revision\":2,\"key\":\"bXVn\","
          "\"mod_revision\":2,\"value\":\"Qmx1ZQ==\"}]}\n",
          MUG),
    GIVES("indented.json",
          "{\n  \"count\": 1,\n  \"header\": {\n    \"revision\": 5\n  },\n  \"kvs\": [\n    {\n      "
          "\"create_revision\": 2,\n"
          "      \"key\": \"bXVn\",\n      \"mod_revision\": 2,\n      \"value\": \"Qmx1ZQ==\"\n    }\n  ]\n}\n",
          MUG),
    GIVES("kvs_first.json", "{\"kvs\":[" ETCD_MUG "," ETCD_JUG "],\"header\":{\"revision\":5},\"count\":2}\n", MUG JUG),
    GIVES("answers.json",
          "{\"header\":{\"cluster_id\":14841639068965178418}}\n"
          "{\"header\":{\"revision\":5},\"kvs\":[" ETCD_MUG "],\"count\":1}\n{\"kvs\":[" ETCD_JUG "]}",
          MUG JUG),
    GIVES("nothing.json", "{\"header\":{\"cluster_id\":14841639068965178418,\"revision\":5}}\n", ""),
    GIVES("comment.ndjson", "# of today\n" ETCD_MUG "\n" ETCD_JUG "\n", "1:" MUG JUG),
    GIVES("log.json", "{\"level\":\"warn\"}\n{\"header\":{\"revision\":5},\"kvs\":[" ETCD_MUG "]}\n", "1:" MUG),
    GIVES("fence.json", "{\"kvs\":[" ETCD_MUG "],\"count\":1}\n```\nthat was \"all\"\n", MUG "2:3:"),
    GIVES("log.json", "{\"level\":\"warn\"}\n[" MUG "," JUG "]\n", "{\"level\":\"warn\"}\n" MUG JUG),
    GIVES("log.json", "{\"level\":\"warn\"}\n{\n\"key\": \"mug\",\n\"value\": \"Blue\"\n}\n",
          "{\"level\":\"warn\"}\n" MUG),
    GIVES("kvs.ndjson", "{\"id\":7,\"kvs\":[{\"a\":1}]}\n", "{\"key\":\"7\",\"value\":\"[{\\\"a\\\":1}]\"}\n",
          .key_field = "id", .value_field = "kvs"),
    GIVES("lease.ndjson",
          "{\"key\":\"bXVn\",\"create_revision\":\"2\",\"mod_revision\":\"2\",\"value\":\"\",\"lease\":\"9\"}", "1:"),
    GIVES("ttl.ndjson", "{\"db\":0,\"key\":\"mug\",\"ttl\":\"-1\",\"type\":\"string\",\"value\":\"Blue\"}\n", MUG),
    GIVES("ttl.ndjson", "{\"db\":0,\"key\":\"mug\",\"ttl\":\"soon\",\"type\":\"string\",\"value\":\"Blue\"}\n", "1:"),
    GIVES("etcd.ndjson",
          "{\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":2,\"value\":\"Qmx1ZQ==\"}\n"
          "{\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":2,\"value\":\"Qmx1ZQ==\",\"lease\":9}\n",
          MUG "2:"),
    GIVES("consul.json",
          "[{\"key\":\"mug\",\"flags\":0,\"value\":\"Qmx1ZQ==\"},{\"key\":\"jug\",\"flags\":0,\"value\":\"?\"}]",
          MUG "1:"),
    GIVES("text.json", "[{\"key\":\"mug\",\"flags\":\"0\",\"value\":\"Qmx1ZQ==\"}]", MUG),
    GIVES("none.json",
          "[{\"key\":\"mug\",\"flags\":\"none\",\"value\":\"Qmx1ZQ==\"},"
          "{\"key\":\"jug\",\"flags\":0,\"value\":\"UmVk\"}]",
          "1:" JUG),
    GIVES("null.json", "[{\"key\":\"mug\",\"flags\":null,\"value\":\"Qmx1ZQ==\"}]", MUG),
    GIVES("flags.json",
          "[{\"key\":\"mug\",\"flags\":18446744073709551615,\"value\":\"Qmx1ZQ==\"},"
          "{\"key\":\"j\\u0075g\",\"flags\":18446744073709551615,\"value\":\"UmVk\"},"
          "{\"key\":\"none\",\"flags\":0,\"value\":null}]",
          MUG JUG "{\"key\":\"none\",\"value\":\"\"}\n"),
    GIVES("redis.json",
          "{\"db\":0,\"key\":\"mug\",\"ttl\":-1,\"type\":\"string\",\"value\":\"Blue\",\"size\":4}\n"
          "{\"db\":0,\"key\":\"l\",\"ttl\":-1,\"type\":\"list\",\"value\":[\"a\"],\"size\":1}\n"
          "{\"db\":0,\"key\":\"gone\",\"ttl\":-2,\"type\":\"none\",\"value\":\"\",\"size\":0}\n",
          MUG "2:"),
    GIVES("collections.json",
          "{\"db\":0,\"key\":\"h\",\"ttl\":-1,\"type\":\"hash\",\"value\":{\"a\":\"1\",\"b\":\"\"},\"size\":3}\n"
          "{\"db\":0,\"key\":\"e\",\"ttl\":-1,\"type\":\"hash\",\"value\":{},\"size\":0}\n"
          "{\"db\":0,\"key\":\"s\",\"ttl\":-1,\"type\":\"set\",\"value\":[\"x\",5,\"y\"],\"size\":2}\n"
          "{\"db\":0,\"key\":\"z\",\"ttl\":-1,\"type\":\"zset\",\"value\":[[\"x\",1.5],[\"y\",\"-inf\"]],\"size\":4}\n",
          "{\"map\":\"h\",\"field\":\"a\",\"value\":\"1\"}\n{\"map\":\"h\",\"field\":\"b\",\"value\":\"\"}\n"
          "{\"set\":\"s\",\"member\":\"x\"}\n3:{\"set\":\"s\",\"member\":\"y\"}\n"
          "{\"sorted\":\"z\",\"member\":\"x\",\"score\":1.5}\n"
          "{\"sorted\":\"z\",\"member\":\"y\",\"score\":\"-inf\"}\n"),
    GIVES("export.txt", "{\"key\":\"mug\"}\n{\"set\":\"s\",\"member\":\"x\"}\n",
          "{\"key\":\"mug\",\"delete\":true}\n2:", NULL, NULL, FORMAT_KEYS),
    GIVES("keys.txt", "mug\n{\"key\":\"jug\"}\n",
          "{\"key\":\"mug\",\"delete\":true}\n{\"key\":\"jug\",\"delete\":true}\n", NULL, NULL, FORMAT_KEYS),
};

/* Whole files, each refused. */
static const sample_t refused[] = {
    GIVES("a.txt", "just some words\n", "--format"),
    GIVES("a.csv", "sku,name\na1,Mug\n", "sku, name"),
    GIVES("a.csv", "key,value\nmug,\"Blue\n", "quote"),
    GIVES("a.csv", "key,key\nmug,Blue\n", "the same name"),
    GIVES("a.csv", "key\nmug\n", "no column for the value"),
    GIVES("a.csv", "only a title\n", "header"),
    GIVES("a.csv", "key,value\nmug,Blau\nbowl,Gr\xfcn\n", "--encoding"),
    GIVES("a.json", "[" MUG "," JUG, "truncated"),
    GIVES("a.json", "{\n\"key\": \"mug\",\n", "truncated"),
    GIVES("a.json", "# of today\n{\"header\":{\"cluster_id\":1},\"kvs\":[" ETCD_MUG "]}\n",
          "begins with \"# of today\""),
    GIVES("a.json", "```json\n[\n{\"key\":\"mug\",\"flags\":0,\"value\":\"Qmx1ZQ==\"}\n]\n```\n",
          "begins with \"```json\""),
};

/* Makes the file with its name, since that counts, and reads all its documents. */
static int read_sample(const sample_t *sample, text_t *lines, char message[INPUT_MESSAGE_MAX])
{
    char folder[] = "input-XXXXXX", path[64];
    size_t len = sample->len != 0 ? sample->len : strlen(sample->text);
    assert_non_null(mkdtemp(folder));
    snprintf(path, sizeof(path), "%s/%s", folder, sample->name);
    int file = open(path, O_WRONLY | O_CREAT, 0600);
    assert_true(file >= 0 && write(file, sample->text, len) == (ssize_t)len);
    close(file);
    input_t *input = calloc(1, sizeof(*input));
    assert_non_null(input);
    input->max_piece = 200000;
    input->format.kind = sample->kind;
    input->format.key_field = sample->key_field;
    input->format.value_field = sample->value_field;
    int err = input_open(input, path);
    text_add(lines, "");
    while (err == 0 || err == CAKE_EPARSE) {
        err = input_next(input, lines, NULL);
        if (err == CAKE_EPARSE)
            text_printf(lines, "%llu:", (unsigned long long)input->cutter.line);
    }
    snprintf(message, INPUT_MESSAGE_MAX, "%s", input->message);
    input_close(input);
    free(input);
    unlink(path);
    rmdir(folder);
    return err;
}

static void files_give_their_documents(void **state)
{
    for (size_t i = 0; i < sizeof(samples) / sizeof(samples[0]); i++) {
        text_t lines = TEXT_INIT(0);
        char message[INPUT_MESSAGE_MAX];
        int err = read_sample(&samples[i], &lines, message);
        if (err != CAKE_ENOTFOUND || strcmp(lines.data, samples[i].lines) != 0)
            fail_msg("sample %zu, %s: error %d (%s)\n%s", i, samples[i].name, err, message, lines.data);
        text_free(&lines);
    }
}

static void other_files_are_refused_with_the_cause(void **state)
{
    for (size_t i = 0; i < sizeof(refused) / sizeof(refused[0]); i++) {
        text_t lines = TEXT_INIT(0);
        char message[INPUT_MESSAGE_MAX];
        int err = read_sample(&refused[i], &lines, message);
        if (err != CAKE_EINVAL || strstr(message, refused[i].lines) == NULL)
            fail_msg("sample %zu: error %d (%s)\n%s", i, err, message, lines.data);
        text_free(&lines);
    }
}

/* As programs write them they are compared, not parsed. Behind a space none is, and the library has to say the same. */
static void usual_documents_mean_what_the_library_says(void **state)
{
    static const struct {
        format_kind_t kind;
        const char *piece;
    } rows[] = {
        {FORMAT_ETCD, "{\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":10,\"version\":1,\"value\":\"QQ==\"}"},
        {FORMAT_CONSUL, "{\"key\":\"mug\",\"flags\":0,\"value\":\"QUI=\"}"},
        {FORMAT_REDIS, "{\"db\":0,\"key\":\"mug\",\"ttl\":-1,\"type\":\"string\",\"value\":\"Blue\",\"size\":4}"},
    };
    static const char bytes[] = "\"\\{}[],:-= 01a\t\x01\x80";
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        for (size_t at = 0; at < strlen(rows[i].piece); at++) {
            for (size_t k = 0; k < sizeof(bytes); k++) {
                text_t pieces[2] = {TEXT_INIT(0), TEXT_INIT(0)}, lines[2] = {TEXT_INIT(0), TEXT_INIT(0)};
                int errors[2];
                for (size_t n = 0; n < 2; n++) {
                    format_t format = {.kind = rows[i].kind, .now_ms = 1766566800000};
                    text_add(&pieces[n], n == 0 ? "" : " ");
                    text_add(&pieces[n], rows[i].piece);
                    pieces[n].data[n + at] = bytes[k];
                    errors[n] = format_line(&format, &pieces[n], &lines[n]);
                    format_free(&format);
                }
                assert_int_equal(errors[0], errors[1]);
                assert_int_equal(lines[0].len, lines[1].len);
                assert_memory_equal(errors[0] != 0 ? "" : lines[0].data, errors[0] != 0 ? "" : lines[1].data,
                                    lines[0].len);
                for (size_t n = 0; n < 2; n++) {
                    text_free(&pieces[n]);
                    text_free(&lines[n]);
                }
            }
        }
    }
}

/* The first value can be longer than what there is to guess by. */
static void a_file_is_known_by_how_its_first_document_begins(void **state)
{
    static const struct {
        format_kind_t kind;
        const char *text, *value; /* from which on the text can end */
    } rows[] = {
        {FORMAT_ETCD, ETCD_MUG, "Qmx"},
        {FORMAT_ETCD, "{\"kvs\":[" ETCD_MUG "]}", "Qmx"},
        {FORMAT_CONSUL, "[{\"key\":\"a\\\"b\",\"flags\":0,\"value\":\"Qmx1ZQ==\"}]", "Qmx"},
        {FORMAT_REDIS, "{\"db\":0,\"key\":\"mug\",\"ttl\":79,\"type\":\"string\",\"value\":\"Bl\\u00fc\"}", "Bl"},
        {FORMAT_REDIS, "{\"db\":0,\"key\":\"mug\",\"ttl\":79,\"type\":\"hash\",\"value\":{\"ttl\":[\"Bl\"]}}",
         "ttl\":["},
        {FORMAT_JSON, "{\"key\":\"mug\",\"value\":{\"create_revision\":2,\"mod_revision\":2}}", "create"},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        for (size_t len = (size_t)(strstr(rows[i].text, rows[i].value) - rows[i].text); len <= strlen(rows[i].text);
             len++)
            if (format_guess_json(rows[i].text, len) != rows[i].kind)
                fail_msg("%.*s: %s", (int)len, rows[i].text, format_name(format_guess_json(rows[i].text, len)));
}

/* The kind of a file is told by members that may stand behind what there is to guess by. */
static void a_long_value_may_come_first(void **state)
{
    static const struct {
        const char *before, *behind;
    } rows[] = {
        {"{\"kvs\":[{\"value\":\"", "\",\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":2}],\"header\":{}}\n"},
        {"{\"value\":\"", "\",\"key\":\"bXVn\",\"create_revision\":2,\"mod_revision\":2}\n"},
        {"[{\"value\":\"", "\",\"key\":\"mug\",\"flags\":0}]\n"},
        {"{\"value\":\"", "\",\"type\":\"string\",\"ttl\":-1,\"db\":0,\"key\":\"mug\"}\n"},
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        text_t content = TEXT_INIT(0), lines = TEXT_INIT(0);
        char message[INPUT_MESSAGE_MAX];
        size_t len = 100000;
        text_add(&content, rows[i].before);
        for (size_t k = 0; k < len; k += 4)
            text_add(&content, "YWFh"); /* aaa */
        text_add(&content, rows[i].behind);
        const sample_t sample = {.name = "long.json", .text = content.data};
        int err = read_sample(&sample, &lines, message);
        size_t value_len = i == 3 ? len : len / 4 * 3;
        if (err != CAKE_ENOTFOUND || lines.len != value_len + strlen("{\"key\":\"mug\",\"value\":\"\"}\n"))
            fail_msg("row %zu: error %d (%s)\n%.100s", i, err, message, lines.data);
        text_free(&content);
        text_free(&lines);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(files_give_their_documents),
        cmocka_unit_test(a_long_value_may_come_first),
        cmocka_unit_test(a_file_is_known_by_how_its_first_document_begins),
        cmocka_unit_test(usual_documents_mean_what_the_library_says),
        cmocka_unit_test(other_files_are_refused_with_the_cause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
