/* doc.h lets a storage backend read a value directly into a document. */
#ifndef CAKE_STORAGE_DOC_H
#define CAKE_STORAGE_DOC_H

#include <datacake/storage.h>

/* Creates a document for a row whose dot lacks CAKE__SEQ_EXPIRES, and ignores row->value.data. The caller stores
 * row->value.len bytes at *value. Returns NULL if there is no memory. */
cake_doc_t *cake__doc_blank(const cake_alloc_t *alloc, const cake_row_t *row, uint8_t **value);

#endif
