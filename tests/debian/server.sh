#!/bin/bash
# The installed package, without systemd: three nodes by the unit's command and user, an upgrade while they take writes,
# and a purge. It takes the whole system and its network for its own: scripts/check-debian runs it in a root that is
# thrown away. Usage: server.sh PACKAGE
set -euo pipefail
package=$1
[ ! -e /run/systemd/system ] || { echo "server.sh: this is for a root that is thrown away" && exit 2; }
unit=$(dpkg -L datacake | grep '/datacake\.service$')
setting() { sed -n "s/^$1=//p" "$unit"; }
work=$(mktemp -d)
pids=()
trap '[ $? = 0 ] || tail -n 20 "$work"/*.log' EXIT

# configure N: what an operator does to the file on machine N. Machine 1 is this one.
configure() {
    sed -e "s/^#node-id = .*/node-id = $1/" -e "s/^#listen = .*/listen = 127.0.0.$1:7001/" \
        -e 's/^#seed = 10\./seed = 127./' -e "s/^http = .*/http = 127.0.0.$1:8001/" /etc/datacake.conf >"$work/$1.conf"
    cp -a /var/lib/datacake "$work/$1.data"
}

# Becomes the unit's command. The other machines have their own files under the same names.
service() {
    local own=''
    [ "$1" = 1 ] || own="mount --bind $work/$1.conf /etc/datacake.conf; mount --bind $work/$1.data /var/lib/datacake"
    exec unshare --mount --propagation unchanged sh -ec "$own
        exec setpriv --reuid $(setting User) --regid $(setting User) --init-groups --no-new-privs $(setting ExecStart)"
}

start() {
    service "$1" >"$work/$1.log" 2>&1 &
    pids[$1]=$!
}

stop() {
    kill "${pids[$1]}"
    wait "${pids[$1]}"
}

says() { # N TEXT: waits for it in the log
    until grep -qs "$2" "$work/$1.log"; do
        for pid in "${pids[@]}"; do kill -0 "$pid"; done
        sleep 0.05
    done
}

on() { DATACAKE_HTTP=http://127.0.0.$1:8001 datacake "${@:2}"; }

refuses() { # TEXT: in one line, and with a status after which it is not started again
    local status=0
    (service 1) >"$work/refused.log" 2>&1 || status=$?
    grep "$1" "$work/refused.log"
    [ "$(wc -l <"$work/refused.log")" = 1 ]
    setting RestartPreventExitStatus | grep -qw $status
}

echo "-- what is wrong is said, and changes nothing"
refuses 'serve: --node-id is required'
for n in 1 2 3; do configure $n; done
sed 's/^seed/sead/' "$work/1.conf" >/etc/datacake.conf
refuses '/etc/datacake.conf:[0-9]*: unknown setting sead'
cp "$work/1.conf" /etc/datacake.conf
library=$(ldd /usr/bin/datacake | awk '/liblmdb/ { print $3 }')
mv "$library" "$work/library"
refuses liblmdb
mv "$work/library" "$library"
[ -z "$(ls -A /var/lib/datacake)" ]

echo "-- three nodes, and a document that is read on another one"
for n in 1 2 3; do start $n; done
for n in 1 2 3; do says $n 'is ready'; done
on 1 put books moby-dick 'Call me Ishmael.' --consistency all
[ "$(on 3 get books moby-dick)" = 'Call me Ishmael.' ]
[ "$(stat -c %U:%a /var/lib/datacake)" = datacake:700 ]

echo "-- an upgrade while they take writes"
dpkg-deb --raw-extract "$package" "$work/newer"
sed -i 's/^Version: .*/&+1/' "$work/newer/DEBIAN/control"
dpkg-deb -Znone --build "$work/newer" "$work/newer.deb"
{
    for ((count = 1; ; count++)); do
        on 2 put numbers $count $count >/dev/null
        [ ! -e "$work/upgraded" ] || break
    done
    seq $count >"$work/acknowledged"
} &
writer=$!
dpkg --install "$work/newer.deb"
touch "$work/upgraded"
wait $writer
cmp /etc/datacake.conf "$work/1.conf"
for n in 1 2 3; do stop $n; done
for n in 1 2 3; do
    rm "$work/$n.log"
    start $n
done
for n in 1 2 3; do says $n 'is ready'; done
for n in 1 2 3; do
    until on $n ls numbers | sort -n | cmp -s - "$work/acknowledged"; do sleep 0.05; done
    [ "$(on $n get books moby-dick)" = 'Call me Ishmael.' ]
done
echo "all have the $(wc -l <"$work/acknowledged") documents that were written meanwhile"

echo "-- a purge keeps the data"
for n in 1 2 3; do stop $n; done
cp -a /var/lib/datacake "$work/kept"
dpkg --purge datacake
[ ! -e /etc/datacake.conf ]
diff -r /var/lib/datacake "$work/kept"
