# Datacake: one target per layer of docs/internals/architecture.md, then the libraries made of them, then the programs.
cmake_minimum_required(VERSION 4.4)
set(languages C)
if(CAKE_PYTHON) # pyproject.toml sets this variable.
  include(CheckLanguage)
  check_language(C)
  if(NOT CMAKE_C_COMPILER)
    set(languages NONE) # Continue until cake_report_missing, which names the compiler along with the libraries.
  endif()
endif()
project(datacake LANGUAGES ${languages}) # a VERSION here would become that of a project above, if it has none
if(CMAKE_SIZEOF_VOID_P LESS 8)
  message(FATAL_ERROR " datacake needs a system of 64 bits: build it on, or for, amd64 or arm64") # the space: one line
endif()
file(STRINGS include/datacake/base.h version REGEX "^#define CAKE_VERSION_") # major, minor, patch
string(REGEX REPLACE "[^0-9;]" "" version "${version}")
string(REPLACE ";" "." PROJECT_VERSION "${version}")

# As a part of another project (FetchContent, add_subdirectory) there are only the libraries, as datacake::core and so on,
# and only those are built that it links.
option(CAKE_PROGRAMS "the server, examples, tests, benchmarks and what is installed" ${PROJECT_IS_TOP_LEVEL})
option(CAKE_REDIS "the Redis port with Lua, and the simulator, the programs and the tests, which need that port" ON)
if(CAKE_PYTHON AND NOT CAKE_REDIS)
  message(FATAL_ERROR " the Python package includes the Redis port: remove -DCAKE_REDIS=OFF")
endif()
if(CAKE_PROGRAMS AND CAKE_REDIS)
  include(CTest)
else()
  set(BUILD_TESTING OFF)
endif()
if(CAKE_PROGRAMS)
  include(GNUInstallDirs)
  option(CAKE_WERROR "treat warnings as errors" OFF)
  option(CAKE_JEMALLOC "link the datacake program, but not the libraries, with jemalloc" ON)
  option(CAKE_FUZZ "build the fuzz targets (clang only)" OFF)
  set(CAKE_SANITIZE "" CACHE STRING "sanitizers, as in -fsanitize=")
  option(CAKE_COVERAGE "instrument for coverage" OFF)
  set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
elseif(NOT PROJECT_IS_TOP_LEVEL)
  set_property(DIRECTORY PROPERTY EXCLUDE_FROM_ALL ON)
endif()
if(PROJECT_IS_TOP_LEVEL AND NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE RelWithDebInfo CACHE STRING "kind of build" FORCE)
endif()
set(CMAKE_C_STANDARD 11)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS OFF)
set(CMAKE_C_VISIBILITY_PRESET hidden)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_UNITY_BUILD OFF) # files have static functions of the same name

include(cmake/needs.cmake)
include(cmake/layer.cmake)
include(cmake/http.cmake)
include(cmake/libraries.cmake)
# Within this tree records have one more member (crdt/extension.h), which is 0 where they are written out.
target_compile_definitions(cake_flags INTERFACE CAKE__INSIDE)
target_compile_options(cake_flags INTERFACE -Wno-missing-field-initializers)

cake_needs(UV core libuv1-dev libuv)
cake_needs(NGHTTP2 core libnghttp2-dev libnghttp2)
cake_needs(OPENSSL core libssl-dev openssl)
cake_needs(ZSTD core libzstd-dev libzstd)
cake_needs(XXHASH core libxxhash-dev libxxhash)
if(CAKE_REDIS) # Scripts are written for Lua 5.1, and expect these two of its libraries; later versions differ.
  cake_needs(LUA core "liblua5.1-0-dev;lua-cjson-dev;lua-bitop-dev" lua5.1-cjson lua5.1-bitop lua5.1)
endif()
cake_needs(SQLITE sqlite libsqlite3-dev sqlite3)
cake_needs(LMDB lmdb liblmdb-dev lmdb)
if(CAKE_REDIS)
  cake_needs_http()
endif()
if(CAKE_PROGRAMS AND CAKE_REDIS)
  cake_needs(HIREDIS programs libhiredis-dev hiredis)
  cake_needs(CURL programs libcurl4-openssl-dev libcurl)
  cake_needs(EXPAT programs libexpat1-dev expat)
  if(CAKE_JEMALLOC AND NOT CAKE_SANITIZE) # Sanitizers have allocators of their own.
    cake_needs(ALLOCATOR programs libjemalloc-dev jemalloc)
  endif()
endif()
if(CAKE_PYTHON)
  include(cmake/python.cmake)
  cake_needs_python()
endif()
cake_report_missing()
if(BUILD_TESTING)
  pkg_check_modules(CMOCKA IMPORTED_TARGET cmocka)
endif()

# The layers, from the bottom up. cmake/layer.cmake explains the rows.
cake_layer(base HEADERS base key)
cake_layer(hlc USES base)
cake_layer(crdt HEADERS orswot USES base hlc)
cake_layer(env USES base)
cake_layer(simenv FOLDER sim/env USES base env)
cake_layer(uv USES base env LINKS cake::UV cake::OPENSSL)
cake_layer(view USES base LINKS cake::XXHASH)
# rpc includes nothing of uv, but calls cake_uv_env_new when it is given no environment.
cake_layer(rpc MODULES h2 USES base env LINKS cake::NGHTTP2 cake_uv TESTS_USE simenv uv)
cake_layer(gossip USES base LINKS cake::XXHASH)
cake_layer(storage USES base hlc LINKS cake::XXHASH)
cake_layer(disk USES base storage)
cake_layer(sqlite USES base storage disk LINKS cake::SQLITE)
cake_layer(lmdb USES base storage disk LINKS cake::LMDB)
cake_layer(segments USES base storage disk LINKS cake::XXHASH TESTS_USE sqlite lmdb)
cake_layer(node HEADERS node tasks USES base env hlc gossip rpc LINKS cake::OPENSSL TESTS_USE simenv uv)
cake_layer(store MODULES common documents replicas wire sending writing reading catching_up sharding syncing watching verifying
           services HEADERS store services
           USES base env hlc gossip rpc node crdt storage LINKS cake::ZSTD cake::OPENSSL
           TESTS_USE simenv uv)

# The modules of the store call only earlier modules, apart from scripts/upward-calls.
cake_module(store/common SEES .. replicas)
cake_module(store/documents SEES .. common replicas sending catching_up)
cake_module(store/replicas SEES .. common documents wire sending writing catching_up)
cake_module(store/wire SEES .. common documents replicas)
cake_module(store/sending SEES .. common documents replicas wire writing catching_up)
cake_module(store/writing SEES .. common documents replicas wire sending reading)
cake_module(store/reading SEES .. common documents replicas wire sending writing)
cake_module(store/catching_up SEES .. common documents replicas wire sending writing reading)
cake_module(store/sharding SEES .. common documents replicas wire writing reading catching_up)
cake_module(store/syncing SEES .. common documents replicas reading catching_up sharding)
cake_module(store/watching SEES .. common documents replicas wire reading sharding)
cake_module(store/services SEES .. common documents replicas wire reading sharding watching)
cake_module(store/verifying SEES .. common documents replicas wire sending reading catching_up sharding syncing)

cake_layer(types MODULES encoding dataset engine api USES base env hlc crdt rpc node storage store
           LINKS cake::OPENSSL cake::XXHASH TESTS_USE simenv)
cake_module(types/encoding SEES)
cake_module(types/dataset SEES encoding)
cake_module(types/engine SEES encoding dataset)
cake_module(types/api SEES encoding dataset engine)

cake_layer(paxos USES base)
cake_layer(register HEADERS registers lock USES base env hlc gossip rpc node crdt storage store types paxos
           TESTS_USE simenv uv)

cake_layer(raft USES base)
cake_layer(group MODULES log inventory placement executor remote
           USES base env hlc gossip rpc node crdt storage store paxos register raft LINKS cake::XXHASH
           TESTS_USE simenv)
cake_module(group/placement SEES .. executor)
cake_module(group/log SEES .. inventory placement executor remote)
cake_module(group/inventory SEES .. log placement executor remote)
cake_module(group/executor SEES .. log inventory placement remote)
cake_module(group/remote SEES .. log inventory placement executor)

cake_layer(cluster MODULES health operations backup HEADERS cluster health backup shards
           USES base env hlc gossip rpc node crdt storage store paxos register raft group
           TESTS_USE simenv types)
cake_module(cluster SEES)
cake_module(cluster/health SEES ..)
cake_module(cluster/operations SEES .. health)
cake_module(cluster/backup SEES ..)

cake_layer(users USES base LINKS cake::OPENSSL)

cake_layer(rdb USES base)

if(CAKE_REDIS)
  cake_layer(resp MODULES protocol commands scripts acl blocking session modes/merging modes/strong modes/consistent server
             HEADERS redis consistent
             USES base env hlc gossip crdt rpc node storage store types paxos register raft group cluster users rdb
             LINKS cake::LUA cake::OPENSSL cake::XXHASH m TESTS_USE simenv)
  cake_layer(sim MODULES workloads checkers
             USES base env hlc gossip rpc node crdt storage disk sqlite store types paxos register group cluster resp
             simenv LINKS cake::SQLITE)
  if(CAKE_FUZZ) # No fuzz target reaches the simulator, and gcc's sanitizers check it.
    target_compile_options(cake_sim PRIVATE -O0 -g0 -fno-sanitize=all)
  endif()
else()
  add_library(cake_resp INTERFACE)
endif()
cake_layer(datadir MODULES settings HEADERS instance
           USES base env hlc gossip crdt rpc node storage disk sqlite lmdb segments store paxos register raft group
                cluster resp
           LINKS cake::SQLITE cake::OPENSSL)
target_compile_definitions(cake_datadir PRIVATE $<$<BOOL:${CAKE_REDIS}>:CAKE__HAS_REDIS>)
cake_module(datadir/settings SEES)
cake_module(datadir SEES settings)

cake_module(resp/protocol SEES)
cake_module(resp/commands SEES protocol)
cake_module(resp/scripts SEES protocol commands)
cake_module(resp/acl SEES protocol commands)
cake_module(resp/blocking SEES protocol commands)
cake_module(resp/session SEES protocol commands scripts acl blocking)
cake_module(resp/modes/merging SEES protocol commands scripts blocking session)
cake_module(resp/modes/strong SEES protocol commands scripts blocking session)
cake_module(resp/modes/consistent/formats SEES commands session)
cake_module(resp/modes/consistent/leader SEES protocol commands scripts acl blocking session formats)
cake_module(resp/modes/consistent/shards SEES protocol session formats leader)
cake_module(resp/modes/consistent/routing SEES protocol commands scripts acl formats leader shards)
cake_module(resp/modes/consistent/control SEES protocol session formats leader shards routing)
cake_module(resp/modes/consistent/node SEES protocol commands scripts acl blocking session formats leader shards routing
            control)
cake_module(resp/server SEES protocol commands scripts acl blocking session modes/merging modes/strong
            modes/consistent/formats modes/consistent/leader modes/consistent/shards modes/consistent/routing
            modes/consistent/control modes/consistent/node)

cake_module(sim/checkers SEES .. workloads)
cake_module(sim/workloads SEES .. checkers)

cake_module(apps/datacake/common SEES)
cake_module(apps/datacake/input SEES common)
cake_module(apps/datacake/flags FILES args.c command.h SEES common input)
cake_module(apps/datacake/httpd SEES common)
cake_module(apps/datacake/client SEES common input flags)
cake_module(apps/datacake/redis_client SEES common flags client)
cake_module(apps/datacake/migration SEES common input flags client redis_client)
cake_module(apps/datacake/backup SEES common flags client)
cake_module(apps/datacake/diagnosis SEES common)
cake_module(apps/datacake/server/options SEES common input flags httpd)
cake_module(apps/datacake/server/metrics SEES common flags options)
cake_module(apps/datacake/conversion SEES common flags redis_client diagnosis server/options)
cake_module(apps/datacake/server/http SEES common input flags httpd diagnosis options metrics)
cake_module(apps/datacake/server/admin SEES common flags httpd backup diagnosis options metrics conversion http)
cake_module(apps/datacake/server SEES common input flags httpd client backup server/options server/metrics
            conversion server/http server/admin)
cake_module(apps/datacake/endpoint SEES common input httpd backup server/options server/metrics server/http server/admin
            server)
cake_module(apps/datacake/redis_server SEES common input flags backup server server/options)
cake_module(apps/datacake/cli SEES common input flags client migration backup diagnosis)
cake_module(apps/datacake/manual SEES common flags)
cake_module(apps/datacake SEES common flags migration server redis_server cli manual)

if(CAKE_REDIS AND EXISTS ${PROJECT_SOURCE_DIR}/apps) # Another project may have copied only the layers.
  cake_http_routes()
endif()
cake_libraries()
if(CAKE_PYTHON)
  cake_python_module()
endif()
if(NOT CAKE_PROGRAMS OR NOT CAKE_REDIS)
  return()
endif()

# All programs except the tests of the layers are built into build/<preset>/bin.
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/bin)
add_subdirectory(apps/datacake)
add_subdirectory(examples)
add_subdirectory(tests)
add_subdirectory(bench)
if(BUILD_TESTING AND CMOCKA_FOUND AND (CAKE_FUZZ OR CAKE_SANITIZE MATCHES "address"))
  add_subdirectory(fuzz)
endif()
