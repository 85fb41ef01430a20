/* main.c runs a fuzz target without libFuzzer, so that a compiler without that library can test the target.
 *
 *     replay-NAME                 runs the corpus of the target, and then MUTATIONS mutations of the corpus
 *     replay-NAME FILE...         runs only these inputs
 *
 * The mutations depend only on the corpus, so a failure repeats. A sanitizer or a time limit can end the process at any
 * moment, so each input is written to replay-NAME.input before it runs. A run that passes removes that file. */
#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/random.h"

/* CMakeLists.txt defines these macros for each target. The linter uses the defaults. */
#ifndef TARGET
#define TARGET    "target"
#define CORPUS    "corpus"
#define MUTATIONS 1
#endif

#define SEED            1u
#define INPUT_MAX_BYTES (1u << 20)
#define EDITS_MAX       3u  /* A mutation consists of up to this many edits. */
#define SPAN_MAX_BYTES  32u /* An edit inserts or removes up to this many bytes. */
#define LAST_INPUT      "replay-" TARGET ".input"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

typedef struct {
    uint8_t *data;
    size_t len;
} input_t;

typedef struct {
    input_t *inputs;
    size_t count;
} corpus_t;

typedef struct {
    uint8_t bytes[INPUT_MAX_BYTES + EDITS_MAX * SPAN_MAX_BYTES];
    size_t len;
} mutation_t;

typedef enum { FLIP_BIT, SET_BYTE, SET_EXTREME, ADD_TO_BYTE, TRUNCATE, REMOVE, INSERT_EXTREME, SPLICE, EDITS } edit_t;

/* The block has exactly the size of the bytes, so that the sanitizer reports a read past their end. */
static uint8_t *copy_bytes(const void *data, size_t len)
{
    uint8_t *copy = malloc(len);
    CAKE_ASSERT(copy != NULL);
    return memcpy(copy, data, len);
}

static input_t read_input(const char *path)
{
    static uint8_t bytes[INPUT_MAX_BYTES];
    FILE *file = fopen(path, "re");
    const size_t len = file == NULL ? 0 : fread(bytes, 1, sizeof bytes, file);
    if (file == NULL || !feof(file)) {
        (void)fprintf(stderr, "cannot read %s; name a file of less than %u bytes\n", path, INPUT_MAX_BYTES);
        exit(EXIT_FAILURE);
    }
    (void)fclose(file);
    return (input_t){copy_bytes(bytes, len), len};
}

static void insert(mutation_t *mutation, size_t at, const uint8_t *bytes, size_t len)
{
    memmove(mutation->bytes + at + len, mutation->bytes + at, mutation->len - at);
    if (len > 0)
        memcpy(mutation->bytes + at, bytes, len);
    mutation->len += len;
}

static void apply_edit(mutation_t *mutation, const corpus_t *corpus, cake__random_t *random)
{
    static const uint8_t extremes[] = {0, 1, 0x7f, 0x80, 0xff, '9', '\n', '"'};
    const input_t other = corpus->inputs[cake__random_below(random, corpus->count)];
    const size_t at = cake__random_below(random, mutation->len);
    const size_t from = cake__random_below(random, other.len);
    const size_t span = 1 + cake__random_below(random, SPAN_MAX_BYTES);
    const uint8_t extreme = extremes[cake__random_below(random, sizeof extremes)];
    const size_t removed = cake__min_u64(span, mutation->len - at);
    uint8_t run[SPAN_MAX_BYTES];
    switch ((edit_t)cake__random_below(random, EDITS)) {
    case FLIP_BIT:
        mutation->bytes[at] ^= (uint8_t)(1u << span % 8);
        break;
    case SET_BYTE:
        mutation->bytes[at] = (uint8_t)cake__random_u64(random);
        break;
    case SET_EXTREME:
        memset(mutation->bytes + at, extreme, cake__min_u64(removed, 1u << span % 4));
        break;
    case ADD_TO_BYTE:
        mutation->bytes[at] += span % 2 == 0 ? 1 : UINT8_MAX;
        break;
    case TRUNCATE:
        mutation->len = at;
        break;
    case REMOVE:
        memmove(mutation->bytes + at, mutation->bytes + at + removed, mutation->len - at - removed);
        mutation->len -= removed;
        break;
    case INSERT_EXTREME:
        insert(mutation, at, memset(run, extreme, span), span);
        break;
    default:
        insert(mutation, at, other.data + from, cake__min_u64(span, other.len - from));
    }
}

static void run_input(int last_input, const void *data, size_t len)
{
    const bool is_saved = pwrite(last_input, data, len, 0) == (ssize_t)len && ftruncate(last_input, (off_t)len) == 0;
    CAKE_ASSERT(is_saved);
    uint8_t *copy = copy_bytes(data, len);
    (void)LLVMFuzzerTestOneInput(copy, len);
    free(copy);
}

static void run_mutations(int last_input, const corpus_t *corpus)
{
    static mutation_t mutation;
    cake__random_t random;
    cake__random_init(&random, SEED);
    for (size_t i = 0; i < MUTATIONS; i++) {
        const input_t original = corpus->inputs[i % corpus->count];
        memcpy(mutation.bytes, original.data, original.len);
        mutation.len = original.len;
        for (uint64_t edits = 1 + cake__random_below(&random, EDITS_MAX); edits > 0; edits--)
            apply_edit(&mutation, corpus, &random);
        run_input(last_input, mutation.bytes, mutation.len);
    }
}

static void replay(char *const *paths, size_t count, bool mutates)
{
    corpus_t corpus = {calloc(count, sizeof *corpus.inputs), count};
    CAKE_ASSERT(corpus.inputs != NULL);
    for (size_t i = 0; i < count; i++)
        corpus.inputs[i] = read_input(paths[i]);
    const int last_input = open(LAST_INPUT, O_WRONLY | O_CREAT | O_CLOEXEC, 0666);
    char *last_path = realpath(LAST_INPUT, NULL);
    if (last_input < 0 || last_path == NULL) {
        perror("cannot create " LAST_INPUT " in the current directory");
        exit(EXIT_FAILURE);
    }
    (void)fprintf(stderr, "If an input fails, repeat it with: replay-" TARGET " %s\n", last_path);
    for (size_t i = 0; i < count; i++)
        run_input(last_input, corpus.inputs[i].data, corpus.inputs[i].len);
    if (mutates)
        run_mutations(last_input, &corpus);
    (void)printf("%zu inputs and %d mutations have run\n", count, mutates ? MUTATIONS : 0);
    close(last_input);
    (void)unlink(last_path);
    free(last_path);
    for (size_t i = 0; i < count; i++)
        free(corpus.inputs[i].data);
    free(corpus.inputs);
}

static int is_visible(const struct dirent *entry)
{
    return entry->d_name[0] != '.';
}

static void replay_corpus(void)
{
    struct dirent **entries = NULL;
    const int count = scandir(CORPUS, &entries, is_visible, alphasort);
    if (count <= 0) {
        (void)fprintf(stderr, "the target has no corpus; add at least one valid input to %s\n", CORPUS);
        exit(EXIT_FAILURE);
    }
    char **paths = calloc((size_t)count, sizeof *paths);
    for (int i = 0; i < count; i++) {
        const bool has_path = paths != NULL && asprintf(&paths[i], "%s/%s", CORPUS, entries[i]->d_name) > 0;
        CAKE_ASSERT(has_path);
    }
    replay(paths, (size_t)count, true);
    for (int i = 0; i < count; i++) {
        free(paths[i]);
        free(entries[i]);
    }
    free(paths);
    free(entries);
}

int main(int argc, char **argv)
{
    if (argc > 1)
        replay(argv + 1, (size_t)argc - 1, false);
    else
        replay_corpus();
    return EXIT_SUCCESS;
}
