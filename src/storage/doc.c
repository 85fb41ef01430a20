#include "storage/doc.h"

#include "base/bytes.h"
#include "base/deadline.h"
#include "storage/storage.h"

/* One block, with what is needed to free it: a document may outlive its storage. The key follows the value; behind each
 * is a zero byte. */
struct cake_doc {
    cake_alloc_t alloc;
    cake_hlc_t hlc, original; /* 0: no repair has written it anew */
    cake_dot_t dot;
    uint64_t expires_ms;
    cake__lineage_t lineage;
    size_t key_len, value_len;
    uint8_t bytes[];
};

cake_doc_t *cake__doc_blank(const cake_alloc_t *alloc, const cake_row_t *row, uint8_t **value)
{
    size_t size;
    alloc = cake__alloc_or_default(alloc);
    if (__builtin_add_overflow(sizeof(cake_doc_t) + row->key.len + 2, row->value.len, &size))
        return NULL;
    cake_doc_t *doc = cake__malloc(alloc, size);
    if (doc == NULL)
        return NULL;
    *doc = (cake_doc_t){
        .alloc = *alloc, .hlc = row->hlc, .dot = row->dot, .key_len = row->key.len, .value_len = row->value.len};
    *value = doc->bytes;
    doc->bytes[row->value.len] = '\0';
    uint8_t *key = doc->bytes + row->value.len + 1;
    if (row->key.len > 0)
        memcpy(key, row->key.data, row->key.len);
    key[row->key.len] = '\0';
    return doc;
}

cake_doc_t *cake_doc_new(const cake_alloc_t *alloc, cake_slice_t key, cake_slice_t value, cake_hlc_t hlc,
                         cake_dot_t dot)
{
    uint8_t *to;
    const cake__row_contents_t contents = cake__row_contents(value, hlc, dot);
    const cake_row_t row = {.key = key, .value = contents.value, .hlc = contents.hlc, .dot = contents.dot};
    cake_doc_t *doc = cake__doc_blank(alloc, &row, &to);
    if (doc == NULL)
        return NULL;
    doc->original = contents.lineage.original.version;
    doc->expires_ms = contents.expires_ms;
    doc->lineage = contents.lineage;
    if (row.value.len > 0)
        memcpy(to, row.value.data, row.value.len);
    return doc;
}

cake_doc_t *cake__doc_copy(const cake_alloc_t *alloc, const cake_doc_t *doc)
{
    cake_doc_t *copy = cake_doc_new(alloc, cake_doc_key(doc), cake_doc_value(doc), doc->hlc, doc->dot);
    if (copy != NULL) {
        copy->expires_ms = doc->expires_ms;
        copy->original = doc->original;
        copy->lineage = doc->lineage;
    }
    return copy;
}

cake__lineage_t cake__doc_next_lineage(const cake_doc_t *doc, uint64_t now_ms)
{
    return cake__lineage_next(doc->lineage, doc->dot, doc->expires_ms, now_ms);
}

cake_hlc_t cake__doc_written(const cake_doc_t *doc)
{
    return doc->original != 0 ? doc->original : doc->hlc;
}

void cake_doc_free(cake_doc_t *doc)
{
    if (doc == NULL)
        return;
    cake_alloc_t alloc = doc->alloc;
    cake__free(&alloc, doc);
}

cake_slice_t cake_doc_key(const cake_doc_t *doc)
{
    return doc == NULL ? cake__slice("", 0) : cake__slice(doc->bytes + doc->value_len + 1, doc->key_len);
}

cake_slice_t cake_doc_value(const cake_doc_t *doc)
{
    return doc == NULL ? cake__slice("", 0) : cake__slice(doc->bytes, doc->value_len);
}

cake_hlc_t cake_doc_timestamp(const cake_doc_t *doc)
{
    return doc == NULL ? 0 : doc->hlc;
}

cake_dot_t cake_doc_dot(const cake_doc_t *doc)
{
    return doc == NULL ? (cake_dot_t){0, 0} : doc->dot;
}

uint64_t cake_doc_expires(const cake_doc_t *doc)
{
    return doc == NULL ? 0 : doc->expires_ms;
}
