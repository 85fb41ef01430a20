/* memory.c: see memory.h.
 *
 * Most of the code that a start runs through (the linker, the set-up of libraries, the opening of files) never runs
 * again, but stays mapped: 5 MiB of each process, for which a machine with many is charged in every listing. */
#include "server/memory.h"

#include <link.h>
#include <malloc.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#ifdef HAVE_JEMALLOC
#include <jemalloc/jemalloc.h>

/* Tombstones pile up while a replica is down. The allocator of glibc then keeps spreading new records over the enlarged
 * heap, whereas jemalloc fills the lowest pages first and returns the others to the system. Each thread would cache
 * half a megabyte of larger blocks, so only blocks of up to 4 KiB are cached. All threads share one arena, because any
 * worker may change a dataset, and an arena cannot reuse the holes in another. */
__attribute__((visibility("default"))) const char *malloc_conf =
    "dirty_decay_ms:2000,max_background_threads:1,lg_tcache_max:12,narenas:1";

/* Without its background thread, jemalloc would return no memory while the node is idle. */
static void release_heap(void)
{
    bool is_enabled = true;
    (void)mallctl("background_thread", NULL, NULL, &is_enabled, sizeof is_enabled);
}

/* A write to "epoch" refreshes the statistics. */
void memory_read_heap(uint64_t *allocated_bytes, uint64_t *active_bytes)
{
    uint64_t epoch = 1;
    size_t allocated = 0, active = 0, len = sizeof(size_t);
    (void)mallctl("epoch", NULL, NULL, &epoch, sizeof epoch);
    (void)mallctl("stats.allocated", &allocated, &len, NULL, 0);
    (void)mallctl("stats.active", &active, &len, NULL, 0);
    *allocated_bytes = allocated;
    *active_bytes = active;
}
#else
static void release_heap(void)
{
    malloc_trim(0);
}

void memory_read_heap(uint64_t *allocated_bytes, uint64_t *active_bytes)
{
    *allocated_bytes = *active_bytes = 0;
}
#endif

/* A debugger's breakpoints are private changes to code, which would be given back, too. */
static bool is_traced(void)
{
    char line[128];
    int tracer = 0;
    FILE *file = fopen("/proc/self/status", "re");
    while (file != NULL && fgets(line, sizeof(line), file) != NULL && sscanf(line, "TracerPid: %d", &tracer) != 1)
        ;
    if (file != NULL)
        fclose(file);
    return tracer != 0;
}

/* Only what cannot have been written to: those pages are the file's. */
static int release_segments(struct dl_phdr_info *info, size_t size, void *arg)
{
    (void)size;
    (void)arg;
    uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    for (size_t i = 0; i < info->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &info->dlpi_phdr[i];
        if (segment->p_type != PT_LOAD || (segment->p_flags & PF_W) != 0)
            continue;
        uintptr_t begin = (info->dlpi_addr + segment->p_vaddr + page - 1) / page * page;
        uintptr_t end = (info->dlpi_addr + segment->p_vaddr + segment->p_filesz) / page * page;
        if (begin < end)
            (void)madvise((void *)begin, end - begin, MADV_DONTNEED);
    }
    return 0;
}

void memory_release_start(void)
{
    release_heap();
    if (!is_traced())
        (void)dl_iterate_phdr(release_segments, NULL);
}
