# datacake: the server and the command. On public headers and for_server.h; linked with the layers, as all that is built
# in this tree.
file(GLOB sources CONFIGURE_DEPENDS *.c */*.c */*/*.c)
set(tests ${sources})
list(FILTER sources EXCLUDE REGEX "(_test|/main)\\.c$")
list(FILTER tests INCLUDE REGEX "_test\\.c$")
get_target_property(routes cake_http SOURCES) # See cmake/http.cmake.
list(REMOVE_ITEM sources ${routes})

add_library(datacake_app STATIC ${sources})
target_include_directories(datacake_app PUBLIC ${CMAKE_CURRENT_SOURCE_DIR}) # for the folders in it
target_compile_options(datacake_app PUBLIC -UNDEBUG) # Assertions stay on in release builds.
target_link_libraries(datacake_app PUBLIC cake_http cake_datadir cake_resp cake_group cake_register cake_users cake_types cake_uv cake_sqlite cake_lmdb cake_segments cake_sim
  cake::HTTP_PARSER cake::UV cake::OPENSSL cake::HIREDIS cake::JANSSON cake::XXHASH cake::ZLIB cake::ZSTD
  cake::CURL cake::EXPAT)
if(TARGET cake::ALLOCATOR)
  target_link_libraries(datacake_app PUBLIC cake::ALLOCATOR)
  set_source_files_properties(server/memory.c PROPERTIES COMPILE_DEFINITIONS HAVE_JEMALLOC)
endif()
add_executable(datacake-command main.c)
set_target_properties(datacake-command PROPERTIES OUTPUT_NAME datacake)
target_link_libraries(datacake-command PRIVATE datacake_app)
install(TARGETS datacake-command RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})

# The program writes its man pages and completion itself, so a build for another processor has them only with an emulator.
if(NOT CAKE_SANITIZE AND NOT CAKE_COVERAGE AND (NOT CMAKE_CROSSCOMPILING OR CMAKE_CROSSCOMPILING_EMULATOR))
  set(share ${PROJECT_BINARY_DIR}/share)
  add_custom_command(OUTPUT ${share}/zsh/site-functions/_datacake # the last one written
    COMMAND ${CMAKE_COMMAND} -E rm -rf ${share}
    COMMAND datacake-command manual ${share}
    DEPENDS datacake-command VERBATIM)
  add_custom_target(manual ALL DEPENDS ${share}/zsh/site-functions/_datacake)
  install(DIRECTORY ${share}/man/man1 DESTINATION ${CMAKE_INSTALL_MANDIR})
  install(DIRECTORY ${share}/bash-completion ${share}/zsh DESTINATION ${CMAKE_INSTALL_DATADIR})
endif()

if(BUILD_TESTING AND CMOCKA_FOUND)
  foreach(source ${tests})
    # The name omits the first folder: server/routes_test.c becomes app-routes.
    file(RELATIVE_PATH stem ${CMAKE_CURRENT_SOURCE_DIR} ${source})
    string(REGEX REPLACE "^([^/]+/)?(.+)_test\\.c$" "\\2" stem ${stem})
    string(REPLACE "/" "_" stem ${stem})
    add_executable(app-${stem} ${source})
    target_link_libraries(app-${stem} PRIVATE datacake_app PkgConfig::CMOCKA)
    cake_add_test(app-${stem} ${source} unit)
  endforeach()
endif()
