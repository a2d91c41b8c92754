#!/bin/sh
# Writes a Debian root file system with PHP and its usual servers to the tar file $1.
set -eu

# shellcheck disable=SC2016 # mmdebstrap passes the tree to its hooks as $1.
exec unshare --mount mmdebstrap --quiet --variant=essential \
  --include=apache2,libapache2-mod-php,nginx,php-fpm,gosu,passwd \
  --customize-hook='cd "$1/usr" && rm -rf share/doc share/info share/locale share/man share/perl \
    lib/*/gconv lib/*/perl lib/*/libperl.*' \
  bookworm "$1"
