# cake_http has the routes of apps/datacake with everything that they call. The server and libdatacake-http both contain
# these objects. The shared library has no undefined symbols, so its link fails if a route calls the rest of the program.

# Finds the libraries that only the routes need.
macro(cake_needs_http)
  # http-parser is unmaintained, but Debian 12 does not have its successor llhttp.
  if(PKG_CONFIG_FOUND)
    pkg_check_modules(CAKE_LLHTTP QUIET libllhttp>=9.2)
  endif()
  if(CAKE_LLHTTP_FOUND)
    cake_needs(HTTP_PARSER http libllhttp-dev libllhttp)
    target_compile_definitions(cake_needs_HTTP_PARSER INTERFACE HAVE_LLHTTP)
  else()
    cake_needs(HTTP_PARSER http libhttp-parser-dev)
  endif()
  cake_needs(JANSSON http libjansson-dev jansson)
  cake_needs(ZLIB http zlib1g-dev zlib)
endmacro()

function(cake_http_routes)
  set(app ${PROJECT_SOURCE_DIR}/apps/datacake)
  set(folders common input httpd diagnosis server/metrics server/http server/admin endpoint)
  list(TRANSFORM folders REPLACE "(.+)" "${app}/\\1/*.c")
  file(GLOB sources CONFIGURE_DEPENDS ${folders})
  list(APPEND sources ${app}/backup/tar.c ${app}/server/options/redis_modes.c ${app}/server/routes.c)
  string(JOIN "|" of_program "common/(escape|progress)" "input/(input|users_file)"
    "admin/(server_host|mode_change|settings_change|settings_service|backup_catch_up|backup_staging)")
  list(FILTER sources EXCLUDE REGEX "(_test|${of_program})\\.c$")

  # The web UI and the OpenAPI description are compiled in.
  file(GLOB page_files CONFIGURE_DEPENDS ${app}/server/page/*)
  set(embedded ${PROJECT_BINARY_DIR}/embedded.c)
  add_custom_command(OUTPUT ${embedded}
    COMMAND ${CMAKE_COMMAND} -DSERVER=${app}/server -DOUTPUT=${embedded} -P ${app}/server/embed.cmake
    DEPENDS ${page_files} ${app}/server/openapi.json ${app}/server/embed.cmake VERBATIM)

  add_library(cake_http STATIC ${sources} ${embedded})
  target_include_directories(cake_http PRIVATE ${app})
  target_compile_options(cake_http PRIVATE -UNDEBUG) # Assertions stay on in release builds.
  target_link_libraries(cake_http PUBLIC cake_datadir cake_resp cake_types cake_users
    cake::HTTP_PARSER cake::UV cake::OPENSSL cake::JANSSON cake::XXHASH cake::ZLIB cake::ZSTD m)
endfunction()

# The routes have global names such as text_add, which could clash with those of a program. The static library therefore
# has one partially linked object, in which only the public functions are global. Sets `result` to its path.
function(cake_http_object result)
  set(object ${PROJECT_BINARY_DIR}/datacake-http.o)
  add_custom_command(OUTPUT ${object}
    COMMAND ${CMAKE_LINKER} -r -o ${object} --whole-archive $<TARGET_FILE:cake_http>
    COMMAND ${CMAKE_OBJCOPY} --localize-hidden ${object}
    DEPENDS cake_http VERBATIM)
  set(${result} ${object} PARENT_SCOPE)
endfunction()
