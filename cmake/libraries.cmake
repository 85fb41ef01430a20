# The installed libraries. cake_libraries() makes them of the layers that CMakeLists.txt has declared before.
#
#   libdatacake-crdt      base hlc crdt          the replicated set alone: needs only libc
#   libdatacake           everything up to store, and uv
#   libdatacake-sqlite    sqlite                 needs libdatacake
#   libdatacake-lmdb      lmdb                   needs libdatacake
#   libdatacake-instance  datadir                needs libdatacake and both backends
#   libdatacake-http      cmake/http.cmake       needs libdatacake-instance
#   libdatacake-sim       sim simenv             needs libdatacake and libdatacake-sqlite
#
# Each comes as a shared library, a static library, a pkg-config file and a component of the CMake package. The shared
# ones export cake_*, and libdatacake also the few cake__* functions that libdatacake-instance calls (cmake/exports.map).
#
# Programs outside of this tree link these libraries. Programs in it (apps, tests, benchmarks, examples, fuzz targets)
# link cake_all, the static libraries of the layers: so tests can reach internals, and programs run without an
# installation. scripts/check also builds examples against the installed libraries.
#
# The backends and libdatacake-instance have hidden copies of the helpers that they use from base, disk and storage, and
# libdatacake-sim has a copy of the core. This is safe because no layer has mutable globals, which scripts/tidy checks.

set(CAKE_ABI 0) # raise when a public symbol or struct changes in a way that breaks programs built before

# cake_library(NAME LAYERS layer... [NEEDS name...] [DESCRIPTION text] [LINKS target...] [PKG module...] [SYSTEM library...])
#   NEEDS    libraries of this project that it links
#   LINKS    libraries of other projects that it links
#   PKG      the same as pkg-config modules, for programs that link the static library
#   SYSTEM   the same as linker names, for the installed CMake package
#   ARCHIVE  the one object of the static library, in place of those of the layers
function(cake_library name)
  cmake_parse_arguments(ARG "" "DESCRIPTION;ARCHIVE" "LAYERS;NEEDS;PKG;LINKS;SYSTEM" ${ARGN})
  list(TRANSFORM ARG_LAYERS REPLACE "(.+)" "$<TARGET_OBJECTS:cake_\\1>" OUTPUT_VARIABLE objects)
  string(REGEX REPLACE "^datacake-?" "" component ${name})
  if(NOT component)
    set(component core)
  endif()

  set(map ${PROJECT_BINARY_DIR}/exports.map)
  configure_file(${PROJECT_SOURCE_DIR}/cmake/exports.map ${map} @ONLY)
  add_library(lib${name} SHARED ${objects})
  if(ARG_ARCHIVE)
    set(objects ${ARG_ARCHIVE})
  endif()
  add_library(lib${name}-static STATIC ${objects})
  set_target_properties(lib${name} PROPERTIES OUTPUT_NAME ${name} EXPORT_NAME ${component}
    VERSION ${PROJECT_VERSION} SOVERSION ${CAKE_ABI} LINK_DEPENDS ${map} INSTALL_RPATH "$ORIGIN" LINKER_LANGUAGE C)
  set_target_properties(lib${name}-static PROPERTIES OUTPUT_NAME ${name} EXPORT_NAME ${component}-static LINKER_LANGUAGE C)
  target_link_options(lib${name} PRIVATE -Wl,--version-script=${map} -Wl,--exclude-libs,ALL)
  if(PROJECT_IS_TOP_LEVEL AND NOT CMAKE_C_FLAGS MATCHES "-fsanitize") # clang leaves a sanitizer's symbols to the program
    target_link_options(lib${name} PRIVATE -Wl,-z,defs)
  endif()
  target_link_libraries(lib${name} PRIVATE ${ARG_LINKS})
  # Our libraries come first: public symbols are taken from them, and only internal ones from the archives.
  foreach(needed ${ARG_NEEDS})
    target_link_libraries(lib${name} PUBLIC lib${needed})
    target_link_libraries(lib${name}-static INTERFACE lib${needed}-static)
  endforeach()
  if(ARG_NEEDS)
    foreach(layer ${ARG_LAYERS})
      target_link_libraries(lib${name} PRIVATE $<TARGET_PROPERTY:cake_${layer},INTERFACE_LINK_LIBRARIES>)
    endforeach()
  endif()
  foreach(system ${ARG_SYSTEM})
    target_link_libraries(lib${name}-static INTERFACE $<INSTALL_INTERFACE:${system}>)
  endforeach()
  foreach(link ${ARG_LINKS}) # by target, since a project above may have a `uv` or `ssl` of its own
    target_link_libraries(lib${name}-static INTERFACE $<BUILD_INTERFACE:$<LINK_ONLY:${link}>>)
  endforeach()
  foreach(target lib${name} lib${name}-static)
    target_include_directories(${target} INTERFACE $<INSTALL_INTERFACE:${CMAKE_INSTALL_INCLUDEDIR}>
      $<BUILD_INTERFACE:${PROJECT_SOURCE_DIR}/include>)
  endforeach()
  add_library(datacake::${component} ALIAS lib${name})
  add_library(datacake::${component}-static ALIAS lib${name}-static)
  if(NOT CAKE_PROGRAMS)
    return()
  endif()

  set(CAKE_PC_NAME ${name})
  file(RELATIVE_PATH CAKE_PC_TO_PREFIX /${CMAKE_INSTALL_LIBDIR}/pkgconfig /) # so that an installed tree can be moved
  set(CAKE_PC_DESCRIPTION ${ARG_DESCRIPTION})
  if(ARG_NEEDS)
    set(CAKE_PC_REQUIRES "datacake = ${PROJECT_VERSION}")
  endif()
  if(datacake-instance IN_LIST ARG_NEEDS) # Every program with an endpoint also opens an instance.
    string(APPEND CAKE_PC_REQUIRES ", datacake-instance = ${PROJECT_VERSION}")
  endif()
  if(http_parser IN_LIST ARG_SYSTEM) # That library has no pkg-config file.
    set(CAKE_PC_PARSER "-lhttp_parser ")
  endif()
  list(JOIN ARG_PKG ", " CAKE_PC_REQUIRES_PRIVATE)
  configure_file(${PROJECT_SOURCE_DIR}/cmake/library.pc.in ${PROJECT_BINARY_DIR}/pkgconfig/${name}.pc @ONLY)

  install(TARGETS lib${name} lib${name}-static EXPORT datacake-${component}
    LIBRARY DESTINATION ${CMAKE_INSTALL_LIBDIR} ARCHIVE DESTINATION ${CMAKE_INSTALL_LIBDIR})
  install(EXPORT datacake-${component} NAMESPACE datacake:: DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/datacake)
  install(FILES ${PROJECT_BINARY_DIR}/pkgconfig/${name}.pc DESTINATION ${CMAKE_INSTALL_LIBDIR}/pkgconfig)
endfunction()

# cake_all: all layers, for programs that are built in this tree.
function(cake_everything)
  add_library(cake_all INTERFACE)
  add_custom_target(layers)
  foreach(layer ${CAKE_LAYERS})
    target_link_libraries(cake_all INTERFACE cake_${layer})
    add_dependencies(layers cake_${layer})
  endforeach()
endfunction()

# Where libuv's archive is libuv_a.a, as on Debian 12, `cc -static` finds nothing for -luv. The pkg-config files can't
# name that archive instead, since no shared object can link it. So a linker script libuv.a leads to it, from a directory
# that is searched last: compilers put what has -Wl behind their own directories.
function(cake_uv_archive)
  if(EXISTS "${CAKE_UV_LIBDIR}/libuv_a.a")
    file(WRITE ${PROJECT_BINARY_DIR}/pkgconfig/libuv.a "INPUT(-luv_a)\n")
    install(FILES ${PROJECT_BINARY_DIR}/pkgconfig/libuv.a DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/datacake)
    set(CAKE_PC_LAST_DIRECTORY " -Wl,-L\${libdir}/cmake/datacake" PARENT_SCOPE)
  endif()
endfunction()

# Without the Redis port, the headers of the omitted layers are not installed, and datacake.h does not include them.
function(cake_install_headers)
  set(source ${PROJECT_SOURCE_DIR}/include/datacake)
  file(GLOB headers CONFIGURE_DEPENDS ${source}/*.h)
  if(NOT CAKE_REDIS)
    list(FILTER headers EXCLUDE REGEX "/(redis|consistent|http|sim|datacake)\\.h$")
    file(READ ${source}/datacake.h umbrella)
    string(REGEX REPLACE "#include <datacake/(redis|consistent)\\.h>\n" "" umbrella "${umbrella}")
    file(WRITE ${PROJECT_BINARY_DIR}/datacake.h "${umbrella}")
    set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${source}/datacake.h)
    list(APPEND headers ${PROJECT_BINARY_DIR}/datacake.h)
  endif()
  install(FILES ${headers} DESTINATION ${CMAKE_INSTALL_INCLUDEDIR}/datacake)
endfunction()

function(cake_libraries)
  if(CAKE_PROGRAMS)
    cake_everything()
    if(CAKE_SANITIZE OR CAKE_COVERAGE)
      return() # instrumented builds are for tests, which link the layers
    endif()
    cake_uv_archive()
  endif()

  cake_library(datacake-crdt LAYERS base hlc crdt
    DESCRIPTION "Hybrid logical clock and replicated set of Datacake, alone")
  if(CAKE_REDIS)
    set(redis_layer resp)
    set(lua_target cake::LUA)
    set(lua_libraries lua5.1-cjson lua5.1-bitop lua5.1)
  else()
    set(redis_layer "")
    set(lua_target "")
    set(lua_libraries "")
  endif()
  cake_library(datacake
    LAYERS base hlc crdt env view rpc gossip storage disk segments node store types paxos register raft group cluster
           users rdb ${redis_layer} uv
    DESCRIPTION "Eventually consistent distributed systems: membership, RPC and replicated keyspaces"
    LINKS cake::UV cake::NGHTTP2 cake::OPENSSL cake::ZSTD cake::XXHASH ${lua_target} m pthread
    PKG libuv libnghttp2 openssl libzstd libxxhash ${lua_libraries}
    SYSTEM uv nghttp2 ssl crypto zstd xxhash ${lua_libraries} m pthread)
  cake_library(datacake-sqlite LAYERS sqlite NEEDS datacake DESCRIPTION "SQLite storage of Datacake"
    LINKS cake::SQLITE PKG sqlite3 SYSTEM sqlite3)
  cake_library(datacake-lmdb LAYERS lmdb NEEDS datacake DESCRIPTION "LMDB storage of Datacake"
    LINKS cake::LMDB PKG lmdb SYSTEM lmdb)
  cake_library(datacake-instance LAYERS datadir NEEDS datacake-sqlite datacake-lmdb datacake
    DESCRIPTION "A node of Datacake with its data directory and its backups"
    LINKS cake::SQLITE cake::OPENSSL PKG datacake-sqlite datacake-lmdb SYSTEM sqlite3 crypto)
  if(TARGET cake_http)
    set(parser_module "")
    set(parser_library http_parser)
    if(CAKE_LLHTTP_FOUND)
      set(parser_module libllhttp)
      set(parser_library llhttp)
    endif()
    cake_http_object(object)
    cake_library(datacake-http LAYERS http ARCHIVE ${object}
      NEEDS datacake-instance datacake-sqlite datacake-lmdb datacake
      DESCRIPTION "The HTTP API, the metrics and the web UI of Datacake, for a program"
      LINKS cake::HTTP_PARSER cake::JANSSON cake::ZLIB cake::UV cake::OPENSSL cake::ZSTD cake::XXHASH m
      PKG ${parser_module} jansson zlib SYSTEM ${parser_library} jansson z uv ssl crypto zstd xxhash m)
  endif()
  if(CAKE_REDIS)
    cake_library(datacake-sim LAYERS sim simenv NEEDS datacake-sqlite datacake
      DESCRIPTION "Deterministic simulator of Datacake clusters"
      LINKS cake::SQLITE PKG datacake-sqlite sqlite3 SYSTEM sqlite3)
  endif()

  if(NOT CAKE_PROGRAMS)
    return()
  endif()
  cake_install_headers()
  include(CMakePackageConfigHelpers)
  configure_package_config_file(${PROJECT_SOURCE_DIR}/cmake/package.cmake.in ${PROJECT_BINARY_DIR}/datacakeConfig.cmake
    INSTALL_DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/datacake)
  write_basic_package_version_file(${PROJECT_BINARY_DIR}/datacakeConfigVersion.cmake COMPATIBILITY AnyNewerVersion)
  install(FILES ${PROJECT_BINARY_DIR}/datacakeConfig.cmake ${PROJECT_BINARY_DIR}/datacakeConfigVersion.cmake
    DESTINATION ${CMAKE_INSTALL_LIBDIR}/cmake/datacake)
endfunction()
