# Each FILE.c becomes the program example-FILE and a test, which passes when the program exits with 0. Examples include
# public headers only, so that they can be copied out of this tree as they are.
# outbox.c is only built here. It needs three processes, which the test of docs/start/c-tutorial.md starts.
# tests/search_test.py runs search.c.
file(GLOB sources CONFIGURE_DEPENDS *.c)
foreach(source ${sources})
  get_filename_component(stem ${source} NAME_WE)
  add_executable(example-${stem} ${source})
  target_link_libraries(example-${stem} PRIVATE cake_http cake_all)
  if(BUILD_TESTING AND NOT stem MATCHES "^(outbox|search)$")
    add_test(NAME example-${stem} COMMAND ${PROJECT_SOURCE_DIR}/scripts/limit 600 $<TARGET_FILE:example-${stem}>)
    set_tests_properties(example-${stem} PROPERTIES TIMEOUT 1500 LABELS integration)
  endif()
endforeach()
