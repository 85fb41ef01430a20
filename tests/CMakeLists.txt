# Tests that need several layers or processes. Each FILE_test.c becomes the program test-FILE, with the label
# integration in ctest.
if(NOT BUILD_TESTING OR NOT CMOCKA_FOUND)
  return()
endif()

# The other folders contain support code, or tests that scripts/check starts in its own way.
function(cake_find_tests result extension)
  set(patterns * groups/* http/* operations/* redis/*)
  list(TRANSFORM patterns APPEND _test.${extension})
  file(GLOB found CONFIGURE_DEPENDS ${patterns})
  set(${result} ${found} PARENT_SCOPE)
endfunction()

cake_find_tests(tests c)
foreach(source ${tests})
  get_filename_component(stem ${source} NAME_WE)
  string(REGEX REPLACE "_test$" "" stem ${stem})
  add_executable(test-${stem} ${source})
  target_link_libraries(test-${stem} PRIVATE cake_all PkgConfig::CMOCKA)
  cake_add_test(test-${stem} ${source} integration)
endforeach()

add_executable(mutants-hunt mutants/hunt.c)
target_link_libraries(mutants-hunt PRIVATE cake_all)

# scripts/count-instructions runs this program.
add_executable(instructions-commands instructions/commands.c)
target_link_libraries(instructions-commands PRIVATE cake_all PkgConfig::CMOCKA)

# interfaces_test.py calls the C API through this program.
add_executable(interfaces-driver redis/interfaces/driver.c)
target_link_libraries(interfaces-driver PRIVATE cake_all)

# groups_command_test.py and matrix_test.py add nodes with groups to a cluster through this program.
add_executable(groups-host groups/host.c)
target_link_libraries(groups-host PRIVATE cake_all)

# endpoint_test.py builds clusters of this program, which embeds a node with the operator's endpoint.
add_executable(http-program http/program.c)
target_link_libraries(http-program PRIVATE cake_http cake_all)

# group_nodes.py runs the node of the soak test, which a build without tests leaves out.
add_custom_target(group-nodes ALL)
add_dependencies(group-nodes soak-group-node)

# Each FILE_test.py or FILE_test.sh becomes the test test-FILE, and gets the directory with the programs of this build as
# its argument. If both files exist, the shell script starts the Python file.
cake_find_tests(shell_scripts sh)
cake_find_tests(python_scripts py)
foreach(script ${shell_scripts} ${python_scripts})
  get_filename_component(stem ${script} NAME_WE)
  set(command ${script})
  if(script MATCHES "\\.py$")
    if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/${stem}.sh)
      continue()
    endif()
    set(command python3 -B ${script})
  endif()
  string(REGEX REPLACE "_test$" "" stem ${stem})
  cake_read_marks(test-${stem} ${script} marks)
  add_test(NAME test-${stem} COMMAND ${PROJECT_SOURCE_DIR}/scripts/limit 1200 ${command} ${PROJECT_BINARY_DIR}/bin)
  set_tests_properties(test-${stem} PROPERTIES TIMEOUT 1500 LABELS "integration;${marks}" COST 10)
endforeach()
# Random faults for two minutes, or for DATACAKE_SOAK_S seconds.
set_tests_properties(test-soak PROPERTIES LABELS soak COST 100) # the longest begin first
set_tests_properties(test-fetch PROPERTIES COST 200)
set_tests_properties(test-queues PROPERTIES SKIP_RETURN_CODE 77) # The test skips itself if pip cannot install RQ.
