# Recipe: root/, a minimal Debian 13 with its Swift compiler. Older releases have none, and cannot run this one.

require_packages mmdebstrap debian-archive-keyring
say "installing Debian 13 with Swift (3 GB)"

# The mount namespace keeps mmdebstrap's bind mounts away from the removal of $scratch after a failure.
unshare --mount mmdebstrap --quiet --variant=apt --include=ca-certificates,e2fsprogs,iproute2,iptables \
  --include=swiftlang,swiftlang-dev,libstdc++-14-dev,binutils-gold \
  --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' trixie "$staging/root"
