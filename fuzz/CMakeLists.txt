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
