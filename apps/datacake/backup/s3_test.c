/* s3_test.c checks the signature against the examples in the documentation of Amazon S3, and the sizes of the parts of
 * an upload against the limits of Amazon S3, Cloudflare R2 and Google Cloud Storage. */
#include "backup/s3.h"
#include "backup/s3_signature.h"

#include <setjmp.h>

#include <cmocka.h>

#define EMPTY_DIGEST "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
#define HOST         "examplebucket.s3.amazonaws.com"
#define TIME         "20130524T000000Z"
#define MIB          (UINT64_C(1) << 20)
#define GIB          (UINT64_C(1) << 30)

static void check_signature(const char *url, const char *range, const char *ending)
{
    text_t headers = TEXT_INIT(0), value = TEXT_INIT(0);
    text_printf(&headers, "host:" HOST "\n%sx-amz-content-sha256:" EMPTY_DIGEST "\nx-amz-date:" TIME "\n", range);
    s3_sign(&(s3_signing_t){"GET", url, headers.data, EMPTY_DIGEST, TIME, "us-east-1", "ID",
                            "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"},
            &value);
    const char *beginning = "AWS4-HMAC-SHA256 Credential=ID/20130524/us-east-1/s3/aws4_request, SignedHeaders=host;";
    assert_memory_equal(value.data, beginning, strlen(beginning));
    assert_string_equal(value.data + strlen(beginning), ending);
    text_free(&headers);
    text_free(&value);
}

static void signatures_match_the_documented_examples(void **state)
{
    check_signature("https://" HOST "/test.txt", "range:bytes=0-9\n",
                    "range;x-amz-content-sha256;x-amz-date, "
                    "Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41");
    check_signature("https://" HOST "?max-keys=2&prefix=J", "",
                    "x-amz-content-sha256;x-amz-date, "
                    "Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
}

/* Returns whether all parts have the same size, as R2 demands. The limits of the other two providers must hold. */
static bool has_equal_parts(location_size_t known, uint64_t size)
{
    bool are_equal = true;
    for (unsigned number = 1; size > 0; number++) {
        const uint64_t bytes = s3_part_bytes(known, number);
        assert_in_range(number, 1, 10000);
        assert_in_range(bytes, 5 * MIB, 5 * GIB);
        are_equal &= bytes == s3_part_bytes(known, 1);
        size -= bytes < size ? bytes : size;
    }
    return are_equal;
}

static void parts_stay_within_the_limits_of_the_providers(void **state)
{
    for (uint64_t size = 1; size < 5120 * GIB; size += size / 2 + 1) {
        assert_true(has_equal_parts((location_size_t){size, true}, size));
        assert_true(has_equal_parts((location_size_t){size, false}, size + size / 2));
    }
    assert_int_equal(s3_part_bytes((location_size_t){60 * GIB, true}, 1), 8 * MIB);
    assert_true(has_equal_parts((location_size_t){MIB, false}, 500 * GIB));
    assert_false(has_equal_parts((location_size_t){MIB, false}, 4096 * GIB));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(signatures_match_the_documented_examples),
        cmocka_unit_test(parts_stay_within_the_limits_of_the_providers),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
