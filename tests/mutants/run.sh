#!/bin/bash
# run.sh [-b BUILD] [-n SEEDS] [-f FROM] [-j JOBS] [-t] [NAME...]
# Puts each bug of `list` into a copy of its file, and builds programs of BUILD (build/gcc) with that copy: nothing else is
# compiled. Counts how many seeds the simulator needs to find the bug. If 150 do not, this tries the test that `list` names,
# or else that of the file (NAME_test.c), and for the set the explorer. If they do not either, it goes on with seeds.
# Names that begin with consistent- or group- get seeds of the consistent workload, and
# merging-, sharded- or operator- those of the workload with that name. Those with keyspaces- get seeds of sharded-store.
# Those with catastrophe- get catastrophes in sharded, and those with catastrophe-store- get them in sharded-store.
#   -t   only the tests that `list` names, as CI does. Of the other bugs it checks that they can still be put in.
#        If DATACAKE_MUTANTS is a list of names, only the tests of those mutants run.
# Prints a table. Exits with 1 if a bug is not found in all its seeds (5000 by default), or if its change no longer applies.
set -u
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
build=$root/build/gcc seeds=5000 from=1 jobs=$(nproc) tests_only=
while getopts b:n:f:j:t option; do
    case $option in
    b) build=$(cd "$OPTARG" && pwd) || exit 2 ;;
    n) seeds=$OPTARG ;;
    f) from=$OPTARG ;;
    j) jobs=$OPTARG ;;
    t) tests_only=yes ;;
    *) exit 2 ;;
    esac
done
shift $((OPTIND - 1))
few=$((seeds < 150 ? seeds : 150))
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
ulimit -c 0
cd "$work" && mkdir said || exit 2
export here root build seeds few from work tests_only

# ---- programs with one file changed: by the build's own commands ----

compile() { # NAME FILE
    local command
    command=$(grep -m 1 -- " -c $root/$2\$" commands)
    (cd "$build" && eval "${command%% -MD *} -w -g0 ${tests_only:+-O0} -o $work/$1/code.o -c $work/$1/code.c") >&2
}

# The changed file stands before the libraries, so that the linker does not look for it there.
link() { # NAME FILE PROGRAM
    local command
    command=$(grep -m 1 -- " -o \(bin/\)\?$3 " commands | sed "s# [^ ]*/$2\.o # #; s# -o [^ ]* # $work/$1/code.o -o $work/$1/$3 #")
    (cd "$build" && eval "$command") >&2
}
export -f compile link

# ---- who finds it: each sets `by`, and the simulator `count` ----

by_simulator() { # NAME SEEDS
    local said workload=store
    [[ $1 = consistent-* || $1 = group-* ]] && workload=consistent
    [[ $1 = merging-* || $1 = sharded-* || $1 = operator-* ]] && workload=${1%%-*}
    [[ $1 = keyspaces-* ]] && workload=sharded-store
    [[ $1 = catastrophe-* ]] && workload=catastrophe
    [[ $1 = catastrophe-store-* ]] && workload=catastrophe-store
    said=$(timeout 6000 "$1/mutants-hunt" "$from" "$2" $workload 2>/dev/null)
    case $said in caught*) ;; *) return ;; esac
    count=$(echo "$said" | sed 's/^caught after \([0-9]*\) seeds.*/\1/')
    by=$(echo "$said" | sed -n 's/.*seed [0-9]*, \([a-z]*\), at.*/\1/p')
    by=${by:-the program ${said##*: it }}
    "$build/bin/mutants-hunt" $((from + count - 1)) 1 $workload >/dev/null 2>&1 ||
        by="NOT CAUGHT: that seed fails without it, too"
}

by_test() { # NAME FILE PROGRAM [SETTING]
    link "$1" "$2" "$3" || return
    { env CMOCKA_TEST_ABORT=1 ${4:+"$4"} timeout 120 "$1/$3" >"$1/out"; } 2>/dev/null && return # one failure is enough
    by="$3${4:+ ${4#*=}}$(sed -n 's/^\(seed [0-9]*\|directed schedule [a-zA-Z]*\).*/, \1/p' "$1/out")"
}

by_explorer() { # NAME
    by=$by$(timeout 600 "$1/mutants-hunt" explore 20000 2>/dev/null |
        sed -n "s/^caught after \([0-9]*\) states.*/${by:+, }\1 states of the explorer/p")
}

hunt() { # NAME FILE CHANGE TEXT PROGRAM SETTING
    local count='' by=''
    mkdir "$1" && cp "$root/$2" "$1/code.c"
    if ! "$here/change" "$1/code.c" "$3"; then
        by="NOT CAUGHT: does not apply any more"
    elif [ -n "$tests_only" ] && [ -z "$5" ]; then
        rm -r "${1:?}" && return
    elif ! compile "$1" "$2"; then
        by="NOT CAUGHT: cannot be compiled"
    elif [ -n "$tests_only" ] || [[ $2 = */model/* ]]; then
        by_test "$1" "$2" "$5" "$6"
    else
        link "$1" "$2" mutants-hunt && by_simulator "$1" "$few"
        [ -z "$by" ] && [ -n "$5" ] && by_test "$1" "$2" "$5" "$6"
        [ -z "$count" ] && [[ $2 = src/crdt/* ]] && by_explorer "$1"
        [ -z "$by" ] && by_simulator "$1" "$seeds"
    fi
    rm -r "${1:?}"
    echo "| $1 | $4 | ${count:-–} | ${by:-NOT CAUGHT} |" >"said/$1"
    echo "$1: ${count:+$count seeds, }${by:-NOT CAUGHT}" >&2
}
export -f by_simulator by_test by_explorer hunt

# ---- the list ----

for name; do
    grep -q -- "^$name *@" "$here/list" || { echo "there is no mutant $name" >&2; exit 2; }
done
names=() programs=()
[ -n "$tests_only" ] || programs=(mutants-hunt)
while IFS='@' read -r name file change text test; do
    read -r name <<<"$name" && read -r file <<<"$file" && read -r text <<<"$text" # This removes the surrounding spaces.
    case $name in '' | \#*) continue ;; esac
    [ $# -gt 0 ] && [[ " $* " != *" $name "* ]] && continue
    read -r program setting <<<"$test"
    if [ -z "$program" ] && [ -z "$tests_only" ] && [ -f "$root/${file%.c}_test.c" ]; then
        program=$(sed 's#^src/\([^/]*\)/\(.*/\)\?\(.*\)\.c$#\1-\3#' <<<"$file")
    fi
    if [ -n "$tests_only" ] && [ -n "${DATACAKE_MUTANTS:-}" ] && [[ " $DATACAKE_MUTANTS " != *" $name "* ]]; then
        program=''
    fi
    names+=("$name") programs+=(${program:+"$program"})
    printf '%s\0' "$name" "$file" "$change" "$text" "$program" "$setting"
done <"$here/list" >todo
if [ ${#programs[@]} -gt 0 ]; then
    mapfile -t programs < <(printf '%s\n' "${programs[@]}" | sort -u)
    cmake --build "$build" -j "$jobs" --target "${programs[@]}" >built || { tail -20 built; exit 2; }
    ninja -C "$build" -t commands >commands || exit 2
fi
[ -n "$tests_only" ] || echo "correct code: $("$build/bin/mutants-hunt" "$from" 20)"
xargs -0 -n 6 -P "$jobs" bash -c 'hunt "$@"' hunt <todo

echo
echo "| mutant | what is broken | seeds | seen by |"
echo "| --- | --- | --- | --- |"
for name in "${names[@]}"; do
    [ -f "said/$name" ] && cat "said/$name"
done
missed=$(grep -rl "NOT CAUGHT" said | wc -l)
echo
echo "${#names[@]} mutants, $missed missed"
[ "$missed" -eq 0 ]
