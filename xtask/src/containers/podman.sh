#!/bin/sh
# Usage: podman.sh STORAGE. Starts Podman's API service in new namespaces, and prints the process ID to
# enter them by. The host's firewall rules, mounts and containers stay as they are. When standard input
# closes, the namespaces end with all their processes and mounts, and the directory STORAGE is deleted.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
storage=$1

if [ $# = 1 ]; then
    trap : INT HUP TERM
    # An interrupted run may still be deleting its storage.
    exec 9>"$storage.lock"
    flock --timeout 300 9
    rm -rf --one-file-system "$storage"
    trap 'rm -rf --one-file-system "$storage"' EXIT
    mkdir -p "$storage/containers" "$storage/tmp" /var/lib/containers
    unshare --pid --kill-child --mount --net --ipc --uts --cgroup env -i sh "$0" "$storage" init
    exit
fi

# /proc is still the host's.
read -r pid _ </proc/self/stat
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /dev/shm
mount --bind "$storage/containers" /var/lib/containers
mount --bind "$storage/tmp" /var/tmp
# crun does not support a host that mixes cgroup versions.
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -o remount,bind,ro /sys/fs/cgroup
ip link set lo up
# A bridge's MAC address can change when a container joins. Unless it is announced, the other containers
# lose their DNS server until their ARP entries expire.
echo 1 >/proc/sys/net/ipv4/conf/all/arp_notify
# The host's resolver is unreachable, so the DNS server must not forward to it.
export AARDVARK_NO_PROXY=1

export CONTAINERS_CONF=/run/containers.conf
cat >$CONTAINERS_CONF <<CONF
[containers]
cgroups = "disabled"
default_ulimits = []
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
CONF
# The first command records the storage driver.
podman --storage-driver=overlay info >/dev/null
podman system service --time=0 unix:///run/podman.sock >&2 &

# Podman leaves the scheduling of health checks to systemd, which does not run here.
while sleep 2; do
    podman ps --quiet --filter=health=starting | xargs -r -n1 podman healthcheck run || true
done >/dev/null 2>&1 &

echo "$pid"
cat >/dev/null
