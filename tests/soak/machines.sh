#!/bin/bash
# Two virtual machines with systemd, Debian 12 and Debian 13, and nothing but a link between them. Each does what
# docs/start/install.md says (machine.sh). It takes root, mmdebstrap, qemu-system-x86 and some minutes.
# Usage: tests/soak/machines.sh WORK PACKAGE_FOR_12 PACKAGE_FOR_13
# shellcheck disable=SC2016 # what is in single quotes is for mmdebstrap, or for apt
set -euo pipefail
here=$(dirname "$0") work=$1
site=$(apt-get indextargets --format '$(SITE)' 'Created-By: Packages' "Release: $(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" |
    sed -n 1p)
mkdir -p "$work"

# image N RELEASE PACKAGE: what the package depends on waits in apt's cache, since the machine reaches no mirror
image() {
    local root=$work/$1
    [ -d "$root" ] || mmdebstrap --variant=apt --include=systemd-sysv,udev,kmod,iproute2,tiny-initramfs,linux-image-cloud-amd64 \
        --dpkgopt=force-unsafe-io --skip=cleanup/apt --customize-hook="upload $3 /datacake.deb" \
        --customize-hook='chroot "$1" sh -c "apt-get clean; apt-get install -y --no-install-recommends -d /datacake.deb"' "$2" "$root" "$site"
    cp "$3" "$root/datacake.deb"
    cp "$here/machine.sh" "$root"
    printf '%s\n' '[Service]' "ExecStart=/machine.sh $1" 'ExecStopPost=systemctl poweroff' 'StandardOutput=file:/dev/ttyS1' \
        >"$root/etc/systemd/system/machine.service"
    systemctl --root="$root" add-wants multi-user.target machine.service
    mke2fs -q -F -t ext4 -d "$root" "$root.img" 2G
}

boot() { # N IS_SERVER_OF_THE_LINK
    timeout 900 qemu-system-x86_64 -m 1G -nodefaults -display none -no-reboot -kernel "$work/$1"/boot/vmlinuz-* \
        -append 'root=/dev/nvme0n1 rw console=ttyS0 net.ifnames=0 panic=-1 quiet' \
        -drive "file=$work/$1.img,format=raw,if=none,id=disk" -device nvme,drive=disk,serial=1 \
        -netdev "stream,id=link,server=$2,addr.type=unix,addr.path=$work/link" \
        -device "virtio-net-pci,netdev=link,mac=52:54:00:00:00:0$1,romfile=" \
        -serial "file:$work/$1.console" -serial "file:$work/$1.log"
}

image 1 bookworm "$2"
image 2 trixie "$3"
rm -f "$work/link"
boot 1 on &
until [ -S "$work/link" ]; do
    kill -0 $!
    sleep 0.1
done
boot 2 off
wait $!
cat "$work"/[12].log
grep -q '^passed' "$work/1.log" && grep -q '^passed' "$work/2.log"
