# Each FILE.c becomes the program bench-FILE. They are not built by default; `make bench` builds and runs all of them.
file(GLOB sources CONFIGURE_DEPENDS *.c)
add_custom_target(benchmarks)
foreach(source ${sources})
  get_filename_component(stem ${source} NAME_WE)
  add_executable(bench-${stem} EXCLUDE_FROM_ALL ${source})
  target_link_libraries(bench-${stem} PRIVATE cake_all)
  add_dependencies(benchmarks bench-${stem})
endforeach()
target_link_libraries(bench-search PRIVATE cake_http) # It includes examples/search.c.

# For scripts/bench-peers: a client of redis, and SQLite and LMDB used directly.
add_executable(peer-redis EXCLUDE_FROM_ALL peers/redis.c)
target_compile_definitions(peer-redis PRIVATE _GNU_SOURCE)
add_executable(peer-storage EXCLUDE_FROM_ALL peers/storage.c)
target_link_libraries(peer-storage PRIVATE cake_all)
set_target_properties(peer-redis peer-storage PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)

# tests/soak/groups.py runs this program as its nodes.
add_executable(soak-group-node EXCLUDE_FROM_ALL ${PROJECT_SOURCE_DIR}/tests/soak/group_node.c)
target_link_libraries(soak-group-node PRIVATE cake_all)
