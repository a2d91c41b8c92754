# The Debian package. Its metadata and maintainer scripts are in deploy/debian.

# Moves the files of stage_files from PREFIX into a package.
build_deb() { # PREFIX PACKAGE_FILE [DPKG_DEB_OPTION...]
  local tree=$scratch/debian/whisp deb_version=${version/-/\~} # A tilde sorts a pre-release before its release.
  local maintainer="${DEBFULLNAME:-Whisp maintainers} <${DEBEMAIL:-maintainers@whisp.invalid}>"
  mkdir -p "$tree/DEBIAN"
  mv "$1" "$tree/usr"
  adapt_to_debian
  write_control_files
  dpkg-deb --root-owner-group "${@:3}" --build "$tree" "$2" >/dev/null
}

adapt_to_debian() {
  local share=$tree/usr/share doc=$tree/usr/share/doc/whisp
  # Debian 12's tools look for units in /lib; later releases link it to /usr/lib.
  mv "$tree/usr/lib" "$tree/lib"
  sed -i 's|/usr/local/bin/whisp|/usr/bin/whisp|' "$tree/lib/systemd/system/whisp.service" "$share/whisp/apparmor/whisp"
  sed -i 's|^#:schema /usr/local/|#:schema /usr/|' "$share"/whisp/*.toml
  mv "$share"/zsh/{site-functions,vendor-completions}
  install -D -m 600 deploy/systemd/whisp.toml "$tree/etc/whisp.toml"
  install -D -m 644 deploy/debian/lintian-overrides "$share/lintian/overrides/whisp"

  rm "$doc/LICENSE"
  install -m 644 deploy/debian/copyright "$doc"
  ln -s ../../whisp/examples "$doc/examples"
  printf 'whisp (%s) unstable; urgency=medium\n\n  * See docs/reference/changelog.md here.\n\n -- %s  %s\n' \
    "$deb_version" "$maintainer" "$(date -uR -d "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$doc/changelog.gz"
}

write_control_files() {
  local script
  for script in preinst postinst prerm postrm; do install -m 755 "deploy/debian/$script.sh" "$tree/DEBIAN/$script"; done
  echo /etc/whisp.toml >"$tree/DEBIAN/conffiles"
  (cd "$tree" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
  # Both tools read debian/control in the current directory.
  cp deploy/debian/control "$scratch/debian"
  gzip -dc "$tree/usr/share/doc/whisp/changelog.gz" >"$scratch/debian/changelog"
  (
    cd "$scratch" || exit
    dpkg-shlibdeps --warnings=0 debian/whisp/usr/bin/whisp
    dpkg-gencontrol -Pdebian/whisp -DMaintainer="$maintainer"
  )
}
