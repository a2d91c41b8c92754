# Recipe: the kernel (vmlinuz) of the Debian suite $1, and a root file system (root.ext4) with AppArmor and pasta.
#
# The packages are only unpacked. That is several times faster, and no package script can load a profile on this machine.

say "building a Debian $1 image for the tests of hosts"

packages=base-files,bash,coreutils,dash,findutils,grep,hostname,libc-bin,mawk,mount,sed,tar,util-linux
packages+=,linux-image-cloud-amd64,kmod,liblzma5,apparmor,passt,iproute2,procps,curl,nodejs
tree=$scratch/tree

# shellcheck disable=SC2016 # mmdebstrap passes the tree to its hooks as $1.
mmdebstrap --quiet --variant=extract --include="$packages" \
  --setup-hook='cd "$1" && for name in bin sbin lib lib64; do mkdir -p usr/$name && ln -s usr/$name $name; done' \
  "$1" "$tree"

# What the packages' scripts would have done.
chroot "$tree" depmod "$(ls "$tree/lib/modules")"
chroot "$tree" ldconfig
ln -s mawk "$tree/usr/bin/awk"
mkdir -p "$tree/etc/apparmor.d/tunables/"{home,xdg-user-dirs}.d
printf '%s\n' root:x:0:0::/root:/bin/sh alice:x:1000:1000::/home/alice:/bin/bash >"$tree/etc/passwd"
printf '%s\n' root:x:0: alice:x:1000: >"$tree/etc/group"
echo '127.0.0.1 localhost' >"$tree/etc/hosts"

# Other programs' profiles would make each reload take minutes.
find "$tree/etc/apparmor.d" -maxdepth 1 -type f ! -name 'usr.bin.pas*' -delete

mv "$tree"/boot/vmlinuz-* "$staging/vmlinuz"
mke2fs -q -t ext4 -E lazy_itable_init=0 -d "$tree" "$staging/root.ext4" 10G
