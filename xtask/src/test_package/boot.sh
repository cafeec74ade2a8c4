#!/bin/sh
# Usage: boot.sh DIRECTORY. Boots systemd from that root file system in new namespaces, and prints
# its process ID. Kills the container when standard input closes, so it never outlives the caller.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
root=$1

case ${2:-supervise} in
supervise)
    hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) ||
        { echo "cgroup2 is not mounted" >&2 && exit 1; }
    cgroup=$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/plimsoll-test-package-$$
    mkdir "$cgroup"
    trap '' INT HUP
    sh "$0" "$root" unshare "$cgroup" &
    exec >&2
    cat
    echo 1 >"$cgroup/cgroup.kill"
    wait
    while grep -q 'populated 1' "$cgroup/cgroup.events"; do sleep 0.1; done
    find "$cgroup" -depth -type d -delete
    ;;
unshare)
    echo $$ >"$3/cgroup.procs"
    exec unshare --pid --mount --net --uts --ipc --cgroup --fork sh "$0" "$root" init
    ;;
init)
    # /proc is still the host's.
    read -r pid _ </proc/self/stat
    ip link add eth0 type veth peer name eth0-peer
    ip address add 192.0.2.1/24 dev eth0
    for link in lo eth0 eth0-peer; do ip link set "$link" up; done

    mount --bind "$root" "$root"
    cd "$root"
    mount -t tmpfs -o mode=755 tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    for device in null zero full random urandom tty; do cp -a "/dev/$device" dev; done
    mkdir dev/pts
    mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    # Read-only, so that systemd cannot change the host's kernel settings.
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    cat /proc/sys/kernel/random/uuid >run/boot_id
    mount --bind run/boot_id proc/sys/kernel/random/boot_id
    pivot_root . mnt
    umount --lazy /mnt

    echo "$pid"
    exec env -i container=plimsoll-test setpriv --bounding-set \
        -sys_boot,-sys_module,-sys_rawio,-sys_time,-syslog,-audit_control,-audit_read,-mac_admin \
        /lib/systemd/systemd >&2
    ;;
esac
