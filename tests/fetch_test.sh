#!/bin/sh
# Another CMake project takes the libraries from a git URL, under the names that find_package gives them. It has its own
# sanitizer and targets, lacks what it does not link, and gets nothing else of ours. Usage: fetch_test.sh BIN_DIR
# ctest: no-tsan no-asan: it builds everything anew, with flags of its own
set -eu
source=$(cd "$(dirname "$0")/.." && pwd)
place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
cd "$place"
fail() {
    tail -40 log
    echo "$1"
    exit 1
}

# The files as they are now, also in a tree without history. The programs are not there, so nothing can need them.
mkdir origin "a user" modules
cp -R "$source/CMakeLists.txt" "$source/cmake" "$source/include" "$source/src" origin
(cd origin && git init -q -b main && git add . &&
    git -c user.name=test -c user.email=test@localhost -c commit.gpgsign=false commit -qm all)

cp "$source/examples/hello.c" "$source/examples/cluster.c" "a user"
cat >"a user/version.c" <<'END'
#include <datacake/base.h>
#if defined(_GNU_SOURCE) || defined(CAKE__INSIDE) || defined(CAKE_TEST_PART) || __has_include(<lua.h>)
#error flags of datacake have come here
#endif
int main(void) { return cake_version() == 0; }
END
cat >"a user/CMakeLists.txt" <<'END'
cmake_minimum_required(VERSION 4.4)
project(user C)
foreach(own layers manual uv ssl crypto sqlite3)
  add_custom_target(${own})
endforeach()
set(objects "not ours")
include(FetchContent)
FetchContent_Declare(datacake GIT_REPOSITORY ${URL} GIT_TAG main)
get_property(before DIRECTORY PROPERTY CACHE_VARIABLES)
FetchContent_MakeAvailable(datacake)
get_property(added DIRECTORY PROPERTY CACHE_VARIABLES)
list(REMOVE_ITEM added ${before})
list(FILTER added EXCLUDE REGEX "CAKE_|^datacake_|^FETCHCONTENT_|^GIT_EXECUTABLE|^PKG_CONFIG_|^prefix_result$") # CMake's own
if(added)
  message(FATAL_ERROR "new in the cache: ${added}")
endif()
foreach(kind "" -static)
  add_executable(${PROGRAM}${kind} ${PROGRAM}.c)
  add_executable(flags${kind} version.c)
  foreach(component ${COMPONENTS})
    target_link_libraries(${PROGRAM}${kind} PRIVATE datacake::${component}${kind})
    target_link_libraries(flags${kind} PRIVATE datacake::${component}${kind})
  endforeach()
endforeach()
END

# made PROGRAM COMPONENTS: on a machine where pkg-config knows only what is in modules/
made() {
    PKG_CONFIG_PATH='' PKG_CONFIG_LIBDIR=$place/modules cmake -G Ninja -S "a user" -B "a build" -DURL="file://$place/origin" \
        -DCMAKE_C_COMPILER=clang -DCMAKE_C_FLAGS=-fsanitize=address -DPROGRAM="$1" -DCOMPONENTS="$2" >log 2>&1 &&
        cmake --build "a build" -j2 >>log 2>&1
}
runs() {
    made "$@" || fail "$1 is not built"
    "a build/$1"
    "a build/$1-static"
}
lacks() { # COMPONENT PACKAGES
    if made version "$1" || ! grep -q "^datacake::$1 lacks libraries. On Debian: apt install $2 " log; then
        fail "$1 does not ask for $2"
    fi
}
has() { for module; do cp "$(pkg-config --variable=pcfiledir "$module")/$module.pc" modules; done; }

runs version crdt
lacks core "libuv1-dev libnghttp2-dev"
has libuv libnghttp2 openssl libssl libcrypto libzstd libxxhash lua5.1 lua5.1-cjson lua5.1-bitop
runs cluster core
lacks sqlite libsqlite3-dev
has sqlite3
runs hello "core;sqlite"

cmake --install "a build" --prefix "$place/installed" >log
[ ! -e installed ] || fail "something of ours is installed"
[ ! -e "a build/compile_commands.json" ] || fail "compile_commands.json was not asked for"
[ -z "$(find "a build" -path '*/src/sim/*.o')" ] || fail "the simulator is built"
