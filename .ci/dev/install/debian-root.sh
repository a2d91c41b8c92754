# Recipe: root.tar, a minimal Debian system with systemd. Its only package source is a directory inside it, which holds
# what the package and the Dockerfile install, so that both can be tested without a network.

require_packages mmdebstrap dpkg-dev debian-archive-keyring
say "building a Debian root for the package tests"

# The root runs a binary that was linked on this machine, so its libraries must be at least as new.
suite=$(source /etc/os-release && [[ $ID == debian ]] && echo "${VERSION_CODENAME:-}") || suite=
available='ca-certificates e2fsprogs iptables nodejs passt python3 tini'
# What these recommend is large, and no test needs it.
for_builds='g++ git make npm python3-dev python3-venv'

# The mount namespace keeps mmdebstrap's bind mounts away from the removal of $scratch after a failure.
# shellcheck disable=SC2016 # mmdebstrap passes the tree to its hooks as $1.
unshare --mount mmdebstrap --quiet --variant=apt --include=systemd,systemd-sysv,dbus,sudo,curl \
  --customize-hook='chroot "$1" apt-get clean' \
  --customize-hook="chroot \"\$1\" apt-get -qq --download-only -o APT::Install-Recommends=true install $available" \
  --customize-hook="chroot \"\$1\" apt-get -qq --download-only --no-install-recommends install $for_builds" \
  --customize-hook='cd "$1" && mkdir srv/packages && mv var/cache/apt/archives/*.deb srv/packages
    (cd srv/packages && dpkg-scanpackages . >Packages 2>/dev/null)
    echo "deb [trusted=yes] file:/srv/packages ./" >etc/apt/sources.list
    : >etc/resolv.conf' \
  "${suite:-trixie}" "$staging/root.tar"
