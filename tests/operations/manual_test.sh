#!/bin/bash
# The man pages and completion have every command and flag of the help, and bash completes with them.
# Usage: manual_test.sh BIN_DIR
# ctest: no-tsan: it has no threads
set -euo pipefail
datacake=$(realpath "$1/datacake")
place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
cd "$place"
fail() {
    echo "$1"
    exit 1
}

"$datacake" manual "$place/a share"
pages="a share/man/man1"
script="a share/bash-completion/completions/datacake"
mandoc -T lint -W warning "$pages"/*.1
shellcheck -s bash "$script"

shown() { mandoc -T ascii "$pages/$1.1" | sed 's/.\x08//g' | tr -s ' \n' ' '; }
# shellcheck source=/dev/null
. "$script"
offered() { # WORD...
    COMP_WORDS=(datacake "$@") COMP_CWORD=$#
    _datacake datacake "${COMP_WORDS[-1]}"
    echo " ${COMPREPLY[*]} "
}

overview=$(shown datacake)
commands=$("$datacake" help | awk '/^  [a-z]/ && $1 != "help" { print $1 }')
[[ $commands = serve* ]] || fail "the help lists no commands"
for command in $commands; do
    [[ $overview = *"datacake-$command(1)"* && $(offered '') = *" $command "* ]] || fail "$command is not listed"
    page=$(shown "datacake-$command")
    bash=$(offered "$command" -)
    zsh=$(awk -v first="$command)" '$1 == first, /;;$/' "a share/zsh/site-functions/_datacake")
    while IFS= read -r line; do
        read -r first rest < <(tr -s ' ' <<<"$line")
        [[ $page = *"$first${rest:+ }$rest"* ]] || fail "the page of $command lacks: $first $rest"
        [[ $line != '  '* || ${#line} -le 100 ]] || fail "the help of $command is not wrapped: $line"
        [[ $line != '   '* || $line =~ ^\ {31}[^\ ] ]] || fail "the help of $command is not aligned: $line"
        [[ $line != '  --'* || ($bash = *" $first "* && $zsh = *"'*$first"[=[]*) ]] || fail "$command $first is not completed"
    done < <("$datacake" help "$command" | sed '/^Flags:$/d; s/^usage://')
done

# Types LINE with its tabs into a shell, in which datacake prints its arguments.
typed() { # LINE COMPLETED
    local got
    got=$(printf '. "%s"; datacake() { echo "$*"; }\ndatacake %b\n' "$script" "$1" |
        TERM=dumb INPUTRC=/dev/null HISTFILE='' setsid -w bash --norc -i 2>/dev/null)
    [ "$got" = "$2" ] || fail "$1 gave: $got"
}
touch 'a file'
typed 'ser\t--node\t1 --storage l\t--log-level=w\t' 'serve --node-id 1 --storage lmdb --log-level=warn'
typed 'serve --data-dir a\t --config=a\\ f\t--node-id a\\ f\t' 'serve --data-dir a share/ --config=a file --node-id a f'
typed 'get a b --consistency e\t' 'get a b --consistency each_quorum'
typed 'help reg\t' 'help register'
typed 'demo par\t--storage m\t' 'demo partition --storage memory'
typed 'register w\tg\t' 'register watch g'
typed 'import books a\\ f\t--format c\ts\t' 'import books a file --format csv'

status=0
"$datacake" manual 'a file' 2>said || status=$?
[[ $status = 5 && $(<said) = *'cannot write a file/man/man1/datacake.1: Not a directory' ]] || fail "$(<said)"
