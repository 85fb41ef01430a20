# Each FILE.c defines LLVMFuzzerTestOneInput and becomes fuzz-FILE (preset clang: address and undefined
# sanitizers). fuzz/corpus/FILE/ may hold inputs to start from. scripts/check runs each target for some seconds.
#   build/clang/bin/fuzz-FILE fuzz/corpus/FILE
file(GLOB sources CONFIGURE_DEPENDS *.c)
add_custom_target(fuzzers)
foreach(source ${sources})
  get_filename_component(stem ${source} NAME_WE)
  add_executable(fuzz-${stem} ${source})
  target_link_libraries(fuzz-${stem} PRIVATE cake_all)
  # The entry point has a fixed name and no header.
  set_source_files_properties(${source} PROPERTIES COMPILE_OPTIONS -Wno-missing-prototypes)
  target_link_options(fuzz-${stem} PRIVATE -fsanitize=fuzzer)
  add_dependencies(fuzzers fuzz-${stem})
endforeach()
target_link_libraries(fuzz-input PRIVATE datacake_app)
target_link_libraries(fuzz-http_request PRIVATE datacake_app)

# Optimizing instrumented code doubles the time to compile it. The fuzzers run only the parsers of the following
# targets, so their other files are not optimized.
set(parsers "/(protocol|acl|encoding|dataset|common|httpd|input)/[^/]*$|(wire|/state_checksum|/item)\\.c$")
foreach(target cake_simenv cake_storage cake_disk cake_sqlite cake_lmdb cake_node cake_store cake_types cake_register
               cake_group cake_resp cake_sim datacake_app)
  get_target_property(others ${target} SOURCES)
  list(FILTER others EXCLUDE REGEX "${parsers}")
  set_source_files_properties(${others} TARGET_DIRECTORY ${target} PROPERTIES COMPILE_OPTIONS -O0)
endforeach()
