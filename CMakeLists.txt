# Datacake: one target per layer of docs/architecture.md, then the libraries made of them, then the programs.
cmake_minimum_required(VERSION 3.22)
file(STRINGS include/datacake/base.h version REGEX "^#define CAKE_VERSION_") # major, minor, patch
string(REGEX REPLACE "[^0-9;]" "" version "${version}")
string(REPLACE ";" "." version "${version}")
project(datacake VERSION ${version} LANGUAGES C)

# As a part of another project (FetchContent, add_subdirectory) there are only the libraries, as datacake::core and so on.
option(CAKE_PROGRAMS "the server, examples, tests, benchmarks and what is installed" ${PROJECT_IS_TOP_LEVEL})
if(CAKE_PROGRAMS)
  include(CTest)
else()
  set(BUILD_TESTING OFF)
endif()
if(PROJECT_IS_TOP_LEVEL AND NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "kind of build" FORCE)
endif()
set(CMAKE_C_STANDARD 11)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_C_VISIBILITY_PRESET hidden)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)

option(CAKE_WERROR "treat warnings as errors" OFF)
option(CAKE_FUZZ "build the fuzz targets (clang only)" OFF)
set(CAKE_SANITIZE "" CACHE STRING "sanitizers, as in -fsanitize=")
option(CAKE_COVERAGE "instrument for coverage" OFF)

include(GNUInstallDirs)
include(cmake/layer.cmake)
include(cmake/libraries.cmake)
# Within this tree records have one more member (crdt/extension.h), which is 0 where they are written out.
target_compile_definitions(cake_flags INTERFACE CAKE__INSIDE)
target_compile_options(cake_flags INTERFACE -Wno-missing-field-initializers)

find_package(PkgConfig REQUIRED)
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv)
pkg_check_modules(NGHTTP2 REQUIRED IMPORTED_TARGET libnghttp2)
pkg_check_modules(OPENSSL REQUIRED IMPORTED_TARGET openssl)
pkg_check_modules(SQLITE REQUIRED IMPORTED_TARGET sqlite3)
pkg_check_modules(LMDB REQUIRED IMPORTED_TARGET lmdb)
pkg_check_modules(ZSTD REQUIRED IMPORTED_TARGET libzstd)
pkg_check_modules(XXHASH REQUIRED IMPORTED_TARGET libxxhash)
# Scripts are written for Lua 5.1, and expect these two of its libraries; later versions differ.
pkg_check_modules(LUA REQUIRED IMPORTED_TARGET lua5.1-cjson lua5.1-bitop lua5.1)
if(CAKE_PROGRAMS)
  find_library(HTTP_PARSER http_parser REQUIRED) # it has no pkg-config file
  pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
  pkg_check_modules(ZLIB REQUIRED IMPORTED_TARGET zlib)
  pkg_check_modules(CMOCKA IMPORTED_TARGET cmocka)
endif()

# The layers, from the bottom up. cmake/layer.cmake explains the rows.
cake_layer(base HEADERS base key)
cake_layer(hlc USES base)
cake_layer(crdt HEADERS orswot USES base hlc)
cake_layer(env USES base)
cake_layer(simenv FOLDER sim/env USES base env)
cake_layer(uv USES base env LINKS PkgConfig::UV PkgConfig::OPENSSL)
cake_layer(view USES base LINKS PkgConfig::XXHASH)
# rpc includes nothing of uv, but calls cake_uv_env_new when it is given no environment.
cake_layer(rpc ROOMS h2 USES base env LINKS PkgConfig::NGHTTP2 cake_uv TESTS_USE simenv uv)
cake_layer(gossip USES base LINKS PkgConfig::XXHASH)
cake_layer(storage USES base hlc LINKS PkgConfig::XXHASH)
cake_layer(disk USES base storage)
cake_layer(sqlite USES base storage disk LINKS PkgConfig::SQLITE)
cake_layer(lmdb USES base storage disk LINKS PkgConfig::LMDB)
cake_layer(node USES base env hlc gossip rpc LINKS PkgConfig::OPENSSL TESTS_USE simenv uv)
cake_layer(store ROOMS documents wire writing sending reading replicas catching_up watching verifying
           USES base env hlc gossip rpc node crdt storage LINKS PkgConfig::ZSTD PkgConfig::OPENSSL
           TESTS_USE simenv uv)

# Which other rooms of the store each may look into; all may use store/store.h.
cake_room(store/documents SEES wire writing reading sending replicas catching_up watching)
cake_room(store/wire SEES documents replicas)
cake_room(store/writing SEES documents wire sending replicas)
cake_room(store/sending SEES documents wire writing replicas catching_up)
cake_room(store/reading SEES documents wire sending replicas)
cake_room(store/replicas SEES documents wire writing sending reading catching_up)
cake_room(store/catching_up SEES documents wire writing sending reading replicas)
cake_room(store/watching SEES documents reading replicas)
cake_room(store/verifying SEES documents wire sending reading replicas catching_up)

cake_layer(types USES base env hlc crdt node storage store LINKS PkgConfig::OPENSSL TESTS_USE simenv)

cake_layer(paxos USES base)
cake_layer(register HEADERS registers lock USES base env hlc gossip rpc node crdt storage store paxos TESTS_USE simenv uv)

cake_layer(users USES base LINKS PkgConfig::OPENSSL)

cake_layer(resp ROOMS protocol keys commands clients scripts HEADERS redis
           USES base env hlc crdt rpc node storage store types register users
           LINKS PkgConfig::LUA PkgConfig::OPENSSL m TESTS_USE simenv)

cake_layer(sim USES base env hlc gossip rpc node crdt storage disk sqlite store types paxos register resp simenv
           LINKS PkgConfig::SQLITE)

cake_libraries()
if(NOT CAKE_PROGRAMS)
  return()
endif()

# All programs except the tests of the layers are built into build/<preset>/bin.
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)
add_subdirectory(apps/datacake)
add_subdirectory(examples)
add_subdirectory(tests)
add_subdirectory(bench)
if(CAKE_FUZZ)
  add_subdirectory(fuzz)
endif()
