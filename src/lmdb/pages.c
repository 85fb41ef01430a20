/* pages.c implements pages.h. It checks every offset, because the file may be damaged. */
#include "lmdb/pages.h"

#include <errno.h>
#include <unistd.h>

#define DATA_VERSION 1u

_Static_assert(sizeof(cake__page_header_t) == 16 && sizeof(cake__meta_page_t) == 512, "the layout is that of LMDB");

int cake__page_file_read(const cake__page_file_t *file, uint64_t number, void *to, size_t len)
{
    const ssize_t got = pread(file->fd, to, len, (off_t)(number * file->page_bytes));
    if (got < 0)
        return errno;
    return (size_t)got == len && memcmp(to, &number, sizeof number) == 0 ? 0 : MDB_CORRUPTED;
}

/* The comparison with LMDB's own numbers proves that the library uses the layout of pages.h. */
int cake__page_file_open(cake__lmdb_lane_t *lane, cake__page_file_t *file)
{
    MDB_envinfo info;
    MDB_stat main_tree;
    *file = (cake__page_file_t){.fd = -1};
    if (sizeof(size_t) != sizeof(uint64_t) || __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__)
        return MDB_VERSION_MISMATCH;
    if (lane->env == NULL || mdb_env_info(lane->env, &info) != 0 || mdb_env_stat(lane->env, &main_tree) != 0 ||
        mdb_env_get_fd(lane->env, &file->fd) != 0)
        return EIO;
    file->page_bytes = main_tree.ms_psize;
    const int code = cake__page_file_read(file, info.me_last_txnid % 2, &file->meta, sizeof file->meta);
    const cake__meta_page_t *meta = &file->meta;
    const bool is_known = meta->version == DATA_VERSION && meta->free_list.page_bytes == file->page_bytes &&
                          meta->main.entries == main_tree.ms_entries && meta->last_page == info.me_last_pgno &&
                          meta->transaction == info.me_last_txnid;
    return code == 0 && !is_known ? MDB_VERSION_MISMATCH : code;
}

int cake__lmdb_page_read(const cake__page_file_t *file, uint64_t number, bool is_leaf, uint8_t *page, size_t *count)
{
    cake__page_header_t header;
    const int code = cake__page_file_read(file, number, page, file->page_bytes);
    if (code != 0)
        return code;
    memcpy(&header, page, sizeof header);
    if ((header.flags & (CAKE__PAGE_LEAF | CAKE__PAGE_BRANCH)) != (is_leaf ? CAKE__PAGE_LEAF : CAKE__PAGE_BRANCH) ||
        header.lower <= sizeof header || header.lower > file->page_bytes)
        return MDB_CORRUPTED;
    *count = (header.lower - sizeof header) / sizeof(uint16_t);
    return 0;
}

int cake__lmdb_page_node(const cake__page_file_t *file, const uint8_t *page, size_t index, cake__page_node_t *node)
{
    cake__page_header_t header;
    cake__node_header_t head;
    uint16_t at;
    memcpy(&header, page, sizeof header);
    memcpy(&at, page + sizeof header + index * sizeof at, sizeof at);
    if (at + sizeof head > file->page_bytes)
        return MDB_CORRUPTED;
    memcpy(&head, page + at, sizeof head);
    const bool is_leaf = (header.flags & CAKE__PAGE_LEAF) != 0, overflows = (head.flags & CAKE__NODE_OVERFLOW) != 0;
    const size_t value_at = at + sizeof head + head.key_bytes;
    const size_t inline_bytes = overflows ? sizeof node->page : head.value_bytes;
    if (head.key_bytes > CAKE_KEY_MAX || value_at + (is_leaf ? inline_bytes : 0) > file->page_bytes)
        return MDB_CORRUPTED;
    *node = (cake__page_node_t){.key = cake__slice(page + at + sizeof head, head.key_bytes)};
    if (!is_leaf) {
        node->page = head.value_bytes | (uint64_t)head.flags << 32;
        return 0;
    }
    node->flags = head.flags;
    node->value = cake__slice(overflows ? NULL : page + value_at, head.value_bytes);
    if (overflows)
        memcpy(&node->page, page + value_at, sizeof node->page);
    return 0;
}
