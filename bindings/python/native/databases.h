/* databases.h copies the reports about sharded databases, which are valid only during a callback on the event loop
 * thread. cffi reads this file too, so it has no directives. */

/* Both callbacks fill this struct, which starts out zeroed. The copies last until report_clear. */
typedef struct {
    const cake_redis_layout_t *layout;
    const cake_redis_shard_check_t *check;
    bool lacks_memory;
    void *newest_block;
} report_t;

void on_layout(const cake_redis_layout_t *layout, void *report);
void on_shard_check(const cake_redis_shard_check_t *check, void *report);
void report_clear(report_t *report);
