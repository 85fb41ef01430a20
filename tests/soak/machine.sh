#!/bin/bash
# What machine N of machines.sh does after its boot: 1 begins a cluster, 2 joins it. Usage: machine.sh N
set -euo pipefail
me=$1 other=$((3 - $1))
trap 'journalctl -u datacake -o cat --no-pager' EXIT
state() { systemctl show -P "$1" datacake; }
eventually() { until "$@" >/dev/null 2>&1; do sleep 1; done; }
logged() { [[ $(journalctl -u datacake -o cat) = *"$1"* ]]; }
meet() {
    eventually datacake put steps "$1-$me" here --consistency all
    eventually datacake get steps "$1-$other"
}

grep PRETTY_NAME /etc/os-release
modprobe virtio_net
ip address add "10.0.0.$me/24" dev eth0
ip link set eth0 up
DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends /datacake.deb | grep '^datacake:'
[ "$(state ActiveState)" = inactive ]

echo "-- a typing mistake is not tried again"
echo "node-id = $me
listen = 10.0.0.$me:7001
sead = 10.0.0.1:7001
cluster-key = /etc/datacake.key" >>/etc/datacake.conf
printf '%064d\n' 7 | install -o datacake -m 400 /dev/stdin /etc/datacake.key
systemctl enable --now datacake || true
eventually systemctl is-failed datacake
[ "$(state NRestarts)" = 0 ]
sed -i 's/^sead/seed/' /etc/datacake.conf

echo "-- nor is a missing library, and the log says what to do"
library=$(ldd /usr/bin/datacake | awk '/liblmdb/ { print $3 }')
mv "$library" /library
systemctl restart datacake || true
eventually logged 'a library is missing'
[ "$(state NRestarts)" = 0 ]
mv /library "$library"

echo "-- each reads what the other has written"
systemctl restart datacake
meet joined
datacake members

echo "-- a reload keeps the process, an upgrade starts another one with the same data"
pid=$(state MainPID)
systemctl reload datacake
eventually logged 'reloaded '
[ "$(state MainPID)" = "$pid" ]
dpkg-deb --raw-extract /datacake.deb /newer
sed -i 's/^Version: .*/&+1/' /newer/DEBIAN/control
dpkg-deb -Znone --build /newer /newer.deb
dpkg --install /newer.deb
[ "$(state MainPID)" != "$pid" ]
meet upgraded
datacake get steps "joined-$other"

echo "-- a purge stops the node, and keeps the data"
[ "$me" = 2 ] || eventually datacake get steps last
[ "$me" = 1 ] || datacake put steps last word --consistency all || true # the other may leave before it answers
dpkg --purge datacake
[ "$(state MainPID)" = 0 ]
ls /var/lib/datacake/store
echo passed
