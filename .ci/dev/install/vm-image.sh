# Recipe: Debian's kernel (vmlinuz) and a root file system with systemd (root.ext4).

say "building a Debian image for the systemd tests"

# The guest runs a binary that was linked on this machine, so its libraries must be at least as new.
suite=$(source /etc/os-release && [[ $ID == debian ]] && echo "${VERSION_CODENAME:-}") || suite=
packages=systemd,udev,dbus,libpam-systemd,kmod,procps,iproute2
# The guest has no network, so it needs these of deploy/debian/control in advance.
packages+=,ca-certificates,iptables,nodejs,python3,python3-venv,e2fsprogs,npm,passt
tree=$scratch/tree

# The kernel is unpacked, not installed: it has the drivers for the root disk built in and needs no initramfs.
# The mount namespace keeps mmdebstrap's bind mounts away from the removal of $scratch after a failure.
# shellcheck disable=SC2016 # mmdebstrap passes the tree to its hooks as $1.
unshare --mount mmdebstrap --quiet --variant=apt --include="$packages" \
  --customize-hook='chroot "$1" sh -ec "cd /tmp
    apt-get -qq download \$(apt-cache depends linux-image-cloud-amd64 | sed -n \"s/.*Depends: //p\")
    dpkg-deb --fsys-tarfile linux-image-*.deb | tar -x --keep-directory-symlink -C /
    depmod \$(ls /lib/modules)
    useradd --system --user-group whisp
    useradd --uid 1000 --create-home alice"' \
  "${suite:-trixie}" "$tree"

mv "$tree"/boot/vmlinuz-* "$staging/vmlinuz"
# The size of a small rented server's disk. The file is sparse.
mke2fs -q -t ext4 -E lazy_itable_init=0 -d "$tree" "$staging/root.ext4" 10G
