# cake_layer(NAME [FOLDER dir] [MODULES dir...] [HEADERS name...] [USES layer...] [LINKS library...] [TESTS_USE layer...])
#
# Makes the static library cake_NAME of src/FOLDER/*.c and those of its MODULES, and one test program NAME-FILE per FILE_test.c there.
# USES lists the layers that it may include, HEADERS its headers in include/datacake (default: NAME.h), TESTS_USE the
# layers that only its tests may include. scripts/tidy reads these rows, too, and checks every #include against them.

set(CAKE_LAYERS "" CACHE INTERNAL "every layer, bottom up")

add_library(cake_flags INTERFACE)
target_include_directories(cake_flags INTERFACE ${PROJECT_SOURCE_DIR}/src ${PROJECT_SOURCE_DIR}/include)
target_compile_definitions(cake_flags INTERFACE _GNU_SOURCE)
target_compile_options(cake_flags INTERFACE -Wall -Wextra -Wshadow -Wstrict-prototypes -Wmissing-prototypes
  -Wpointer-arith -Wcast-qual -Wwrite-strings -Wundef -Wvla -Wno-unused-parameter -fno-strict-aliasing)
# On arm64 clang would multiply and add in one step, which rounds once: the same input would give other numbers there.
target_compile_options(cake_flags INTERFACE -ffp-contract=off)
if(CMAKE_C_COMPILER_ID STREQUAL "GNU")
  # gcc warns wherever snprintf might cut its output, even if the code checks the length, as it always does here.
  target_compile_options(cake_flags INTERFACE -Wno-format-truncation)
endif()
if(CMAKE_C_COMPILER_ID STREQUAL "GNU" AND CMAKE_SYSTEM_PROCESSOR MATCHES "x86_64|AMD64")
  # By default gcc clears and copies a few hundred bytes by `rep stos` and `rep movs`: a tenth of a call's CPU time.
  target_compile_options(cake_flags INTERFACE -mstringop-strategy=libcall)
endif()
if(CAKE_WERROR)
  target_compile_options(cake_flags INTERFACE -Werror)
endif()
if(CAKE_SANITIZE)
  add_compile_options(-fsanitize=${CAKE_SANITIZE} -fno-omit-frame-pointer -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${CAKE_SANITIZE})
  # Tests start thousands of processes, and each would first relocate the megabytes of data of the sanitizers.
  add_link_options($<$<STREQUAL:$<TARGET_PROPERTY:TYPE>,EXECUTABLE>:-no-pie>)
endif()
if(CAKE_FUZZ) # Unlike gcc, clang reports NULL + 0. Only UBSAN_OPTIONS=halt_on_error=1 makes that report fatal.
  add_compile_options(-fsanitize-recover=pointer-overflow)
endif()
if(CAKE_SANITIZE)
  add_compile_definitions(CAKE_TEST_PART=10) # Long tests run one case in this many.
else()
  add_compile_definitions(CAKE_TEST_PART=1)
endif()
if(CAKE_COVERAGE)
  add_compile_options(--coverage -O0)
  add_link_options(--coverage)
endif()

# These tests take from ten seconds to several minutes each, and get the label `long`.
string(JOIN "|" CAKE_LONG_TESTS "sqlite-(calls|sqlite)" "lmdb-(lmdb|power)" "crdt-(schedule|catch_up)" rpc-faults
  simenv-conformance "gossip-(membership|schedule|runs|seek|properties)" resp-races "test-(storage|sim_hooks)"
  "store-(stamps|settle|places|starting|sync|returning)")

function(cake_read_marks test source result)
  file(STRINGS ${source} marks REGEX "ctest: ")
  string(REGEX REPLACE ".*ctest: ([^:]*):.*" "\\1" marks "${marks}")
  string(REPLACE " " ";" marks "${marks}")
  if(test MATCHES "^(${CAKE_LONG_TESTS})$")
    list(APPEND marks long)
  endif()
  set(${result} ${marks} PARENT_SCOPE)
endfunction()

# cake_add_test(PROGRAM SOURCE LABEL) makes a program a test. SOURCE may have a line with marks for it, such as
#   /* ctest: no-tsan serial: why */
#   no-asan, no-tsan   it is left out of that run of scripts/check; the latter also if it has a simulated cluster and no
#                      threads of its own
#   serial             no other test runs at the same time
#   long               `make check` omits it, and scripts/checks/tiers.py says when it runs; its code is optimized
#   peer               it starts Redis or Valkey, so `make check-long` runs it once with each
#   sim                it uses no real clock, so it runs with a low priority
#   slow               it may take 20 minutes instead of 10, as all tests may under sanitizers
# The limits are this high because a test of half a minute may take ten times as long on a busy machine. If a test
# passes its limit, scripts/limit shows where it hangs.
function(cake_add_test test source label)
  cake_read_marks(${test} ${source} marks)
  file(STRINGS ${source} simulated REGEX "^#include \"store/cluster_test.h\"")
  file(STRINGS ${source} threads REGEX "^#include <pthread.h>")
  if(threads)
    list(APPEND marks threads)
  elseif(simulated)
    list(APPEND marks no-tsan)
  endif()
  # Optimizing the code of a short test takes longer than running it. Models and tests with many cases are not short.
  file(STRINGS ${source} many_cases REGEX "CAKE_TEST_PART")
  if(source MATCHES "_test\\.c$" AND NOT many_cases AND NOT long IN_LIST marks AND NOT serial IN_LIST marks)
    target_compile_options(${test} PRIVATE -O0 -U_FORTIFY_SOURCE)
  endif()
  if(CAKE_FUZZ) # The build of the fuzzers compiles tests only for their warnings.
    target_compile_options(${test} PRIVATE -O0 -g0 -fno-sanitize=all)
  endif()
  set(limit 600)
  if(slow IN_LIST marks OR CAKE_SANITIZE)
    set(limit 1200)
  endif()
  add_test(NAME ${test} COMMAND ${PROJECT_SOURCE_DIR}/scripts/limit ${limit} $<TARGET_FILE:${test}>)
  set_tests_properties(${test} PROPERTIES TIMEOUT 1500 LABELS "${label};${marks}")
  if(serial IN_LIST marks)
    set_tests_properties(${test} PROPERTIES RUN_SERIAL ON)
  endif()
endfunction()

# cake_module(FOLDER [FILES file...] SEES module...)
#
# A module is a folder within a layer or within apps/datacake, or a list of FILES. It may include and call only the
# modules after SEES, which scripts/tidy checks. Their names are relative to the folder around the module, or else to the
# layer. ".." stands for the layer's own folder. The order of the rows matters: a module calls only the modules of
# earlier rows, except for the calls in scripts/upward-calls.
function(cake_module)
endfunction()

function(cake_layer name)
  cmake_parse_arguments(ARG "" "FOLDER" "MODULES;HEADERS;USES;LINKS;TESTS_USE" ${ARGN})
  if(NOT ARG_FOLDER)
    set(ARG_FOLDER ${name})
  endif()
  set(dir ${PROJECT_SOURCE_DIR}/src/${ARG_FOLDER})
  file(GLOB sources CONFIGURE_DEPENDS ${dir}/*.c)
  foreach(module ${ARG_MODULES})
    file(GLOB_RECURSE nested CONFIGURE_DEPENDS ${dir}/${module}/*.c)
    list(APPEND sources ${nested})
  endforeach()
  set(tests ${sources})
  list(FILTER sources EXCLUDE REGEX "_test\\.c$")
  list(FILTER tests INCLUDE REGEX "_test\\.c$")

  add_library(cake_${name} STATIC ${sources})
  target_link_libraries(cake_${name} PUBLIC cake_flags ${ARG_LINKS})
  foreach(used ${ARG_USES})
    target_link_libraries(cake_${name} PUBLIC cake_${used})
  endforeach()
  set(CAKE_LAYERS ${CAKE_LAYERS} ${name} CACHE INTERNAL "every layer, bottom up")

  if(NOT BUILD_TESTING OR NOT CMOCKA_FOUND)
    return()
  endif()
  foreach(source ${tests})
    get_filename_component(stem ${source} NAME_WE)
    string(REPLACE "_test" "" stem ${stem})
    set(test ${name}-${stem})
    add_executable(${test} ${source})
    target_link_libraries(${test} PRIVATE cake_${name} PkgConfig::CMOCKA)
    foreach(used ${ARG_TESTS_USE})
      target_link_libraries(${test} PRIVATE cake_${used})
    endforeach()
    cake_add_test(${test} ${source} unit)
  endforeach()
  if(EXISTS ${dir}/tests.cmake) # tests that need more than one source
    include(${dir}/tests.cmake)
  endif()
endfunction()
