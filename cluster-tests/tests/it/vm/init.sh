#!/bin/sh
# The init process of a machine without systemd: sets up what a Debian host has after its boot, and runs the agent.
set -eu
export PATH=/usr/sbin:/usr/bin

mount -t proc none /proc
mount -t sysfs none /sys
mount -t securityfs none /sys/kernel/security
mount -t cgroup2 -o nsdelegate none /sys/fs/cgroup
ln -s /proc/self/fd /dev/fd
hostname debian
ip link set lo up
apparmor_parser --replace /etc/apparmor.d

# Like a login over SSH, the agent is in a control group that belongs to root.
mkdir /sys/fs/cgroup/session.scope
echo '+cpu +memory +pids' >/sys/fs/cgroup/cgroup.subtree_control
echo $$ >/sys/fs/cgroup/session.scope/cgroup.procs

# Not `exec`: this shell reaps orphans while it waits.
/usr/local/bin/agent <>/dev/ttyS1 >&0
