/* storage.h has the functions of a Python storage backend that must not enter Python, because the event loop thread may
 * call them. cffi reads this file too, so it has no directives. */

typedef struct {
    cake_storage_t storage;
    void *adapter; /* This is the handle of the Python object that implements the other functions. */
} python_storage_t;

/* A Python backend has one lane. */
unsigned python_storage_lanes(cake_storage_t *storage);
unsigned python_storage_lane_of(cake_storage_t *storage, cake_slice_t keyspace);
