#!/bin/bash
# run.sh [-b BUILD] [-n SEEDS] [-f FROM] [-j JOBS] [-t | -s [-c CPU_SECONDS]] [NAME...]
# Puts each bug of `list` into a copy of its file, and builds programs of BUILD (build/gcc) with that copy: nothing else is
# compiled. Counts how many seeds the simulator needs to find the bug. If 150 do not, this tries the test that `list` names,
# or else that of the file (NAME_test.c), and for the set the explorer. If they do not either, it goes on with seeds.
# The name and the file of a bug select the workload and the options of its seeds: see `aims` in hunt.c.
#   -t   only the tests that `list` names. Of the other bugs it checks that they can still be put in.
#        If DATACAKE_MUTANTS is a list of names, only the tests of those mutants run.
#   -s   only the bugs that name no test, and only with the simulator, for at most CPU_SECONDS each (60 by default).
#        Prints the CPU time until a seed finds each bug, without compiling and linking, and the median.
# Prints a table. Exits with 1 if a bug is not found in all its seeds (5000 by default), or if its change no longer applies.
set -u
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
build=$root/build/gcc seeds=5000 from=1 jobs=$(nproc) tests_only='' seeds_only='' cpu_seconds=''
refuse() { echo "run.sh: $*" >&2; exit 2; }
while getopts b:n:f:j:c:ts option; do
    case $option in
    b) build=$(cd "$OPTARG" && pwd) || exit 2 ;;
    n) seeds=$OPTARG ;;
    f) from=$OPTARG ;;
    j) jobs=$OPTARG ;;
    c) cpu_seconds=$OPTARG ;;
    t) tests_only=yes ;;
    s) seeds_only=yes ;;
    *) exit 2 ;;
    esac
    [[ $option != [nfjc] || $OPTARG =~ ^[1-9][0-9]*$ ]] || refuse "-$option requires a positive integer, not \"$OPTARG\""
done
shift $((OPTIND - 1))
[ -n "$tests_only" ] && [ -n "$seeds_only" ] && refuse "-t and -s cannot be used together"
[ -n "$cpu_seconds" ] && [ -z "$seeds_only" ] && refuse "-c requires -s"
[ -n "$seeds_only" ] && cpu_seconds=${cpu_seconds:-60}
few=$((seeds < 150 ? seeds : 150))
work=$(mktemp -d "$build/mutants.XXXXXX") || refuse "$build is not a build directory; run cmake --preset gcc"
trap 'rm -rf "$work"' EXIT
ulimit -c 0
cd "$work" && mkdir said || exit 2
export here root build seeds few from work tests_only seeds_only cpu_seconds

# ---- programs with one file changed: by the build's own commands ----

# The command names no temporary directory, so that ccache finds the object of an earlier run.
compile() { # NAME FILE
    local command
    command=$(grep -m 1 -- " -c $root/$2\$" commands)
    (cd "$1" && eval "${command%% -MD *} -w -g0 ${tests_only:+-O0} -MD -o code.o -c code.c") >&2
}

# The changed file stands before the libraries, so that the linker does not look for it there.
link() { # NAME FILE PROGRAM
    local command
    command=$(grep -m 1 -- " -o \(bin/\)\?$3 " commands | sed "s# [^ ]*/$2\.o # #; s# -o [^ ]* # $work/$1/code.o -Wl,-S -o $work/$1/$3 #")
    (cd "$build" && eval "$command") >&2
}
export -f compile link

# ---- who finds it: each sets `by`, and the simulator `count`, `cpu` and `seed` ----

by_simulator() { # NAME FILE SEEDS
    local said
    said=$("$1/mutants-hunt" "$from" "$3" "$1" "$2" "${cpu_seconds:-6000}" 2>/dev/null)
    echo "$1: $said" >&2
    [[ $said =~ ^caught\ after\ ([0-9]+)\ seeds\ and\ ([0-9.]+)\ s:\ seed\ ([0-9]+),\ ([^,:]*) ]] || return
    count=${BASH_REMATCH[1]} cpu=${BASH_REMATCH[2]} seed=${BASH_REMATCH[3]} by=${BASH_REMATCH[4]}
    "$build/bin/mutants-hunt" "$seed" 1 "$1" "$2" >/dev/null 2>&1 || by="NOT CAUGHT: seed $seed fails without it, too"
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
    local count='' cpu='' seed='' by=''
    mkdir "$1" && cp "$root/$2" "$1/code.c"
    if ! "$here/change" "$1/code.c" "$3"; then
        by="NOT CAUGHT: does not apply any more"
    elif [ -n "$tests_only" ] && [ -z "$5" ]; then
        rm -r "${1:?}" && return
    elif ! compile "$1" "$2"; then
        by="NOT CAUGHT: cannot be compiled"
    elif [ -n "$tests_only" ] || [[ $2 = */model/* ]]; then
        by_test "$1" "$2" "$5" "$6"
    elif [ -n "$seeds_only" ]; then
        link "$1" "$2" mutants-hunt && by_simulator "$1" "$2" "$seeds"
    else
        link "$1" "$2" mutants-hunt && by_simulator "$1" "$2" "$few"
        [ -z "$by" ] && [ -n "$5" ] && by_test "$1" "$2" "$5" "$6"
        [ -z "$count" ] && [[ $2 = src/crdt/* ]] && by_explorer "$1"
        [ -z "$by" ] && by_simulator "$1" "$2" "$seeds"
    fi
    rm -r "${1:?}"
    if [ -n "$seeds_only" ]; then
        echo "| $1 | ${cpu:-–} | ${seed:-–} | ${by:-NOT CAUGHT} |" >"said/$1"
    else
        echo "| $1 | $4 | ${count:-–} | ${by:-NOT CAUGHT} |" >"said/$1"
    fi
    echo "$1: ${count:+$count seeds, }${by:-NOT CAUGHT}" >&2
}
export -f by_simulator by_test by_explorer hunt

# ---- the list ----

for name; do
    grep -q -- "^$name *@" "$here/list" || refuse "there is no mutant $name"
done
names=() programs=()
[ -n "$tests_only" ] || programs=(mutants-hunt)
while IFS='@' read -r name file change text test; do
    read -r name <<<"$name" && read -r file <<<"$file" && read -r text <<<"$text" # This removes the surrounding spaces.
    case $name in '' | \#*) continue ;; esac
    [ $# -gt 0 ] && [[ " $* " != *" $name "* ]] && continue
    read -r program setting <<<"$test"
    if [ -n "$seeds_only" ] && [ -n "$program" ]; then
        [ $# -gt 0 ] || continue
        program='' # A mutant that the command line names gets seeds, even if it has a test.
    fi
    if [ -z "$program" ] && [ -z "$tests_only$seeds_only" ] && [ -f "$root/${file%.c}_test.c" ]; then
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
[ -n "$tests_only$seeds_only" ] || echo "correct code: $("$build/bin/mutants-hunt" "$from" 20)"
xargs -0 -n 6 -P "$jobs" bash -c 'hunt "$@"' hunt <todo || refuse "a process was killed, so some mutants were not tested"

echo
if [ -n "$seeds_only" ]; then
    echo "| mutant | CPU seconds | seed | checker |"
else
    echo "| mutant | what is broken | seeds | seen by |"
fi
echo "| --- | --- | --- | --- |"
for name in "${names[@]}"; do
    [ -f "said/$name" ] && cat "said/$name"
done | tee table
missed=$(grep -c "NOT CAUGHT" table)
echo
if [ -n "$seeds_only" ]; then
    # A survivor counts as slower than every mutant that was found.
    grep -v "NOT CAUGHT" table | cut -d '|' -f 3 | LC_ALL=C sort -n | LC_ALL=C awk -v all=${#names[@]} '
        { cpu[NR] = $1 }
        END {
            low = int((all + 1) / 2); high = int(all / 2) + 1
            if (high > NR) print "median: unknown, because at least half of the mutants survive"
            else printf "median: %.3f CPU seconds\n", (cpu[low] + cpu[high]) / 2
        }'
    survivors=$(grep "NOT CAUGHT" table | cut -d ' ' -f 2 | xargs)
    echo "survivors of $cpu_seconds CPU seconds: ${survivors:-none}"
fi
echo "${#names[@]} mutants, $missed missed"
[ "$missed" -eq 0 ]
