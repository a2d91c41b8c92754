# The archives of the client-only build.

source .ci/dev/platforms.sh

# Prints the system and processor for an archive's name.
client_platform() { # TARGET
  case $1 in
    x86_64-unknown-linux-musl | aarch64-unknown-linux-musl) echo "linux-${1%%-*}" ;;
    x86_64-apple-darwin | aarch64-apple-darwin) echo "macos-${1%%-*}" ;;
    "$windows_target") echo windows-x86_64 ;;
    *) fail "--client accepts $windows_target, or x86_64 or aarch64 with -unknown-linux-musl or -apple-darwin, not '$1'" ;;
  esac
}

# Leaves the archive in $scratch/out. An empty BINARY is built.
package_client() { # TARGET BINARY
  local binary=$2 platform program package name
  platform=$(client_platform "$1")
  program=$(client_file_name "$1")
  require_packages gcc git zip
  if [[ -z $binary ]]; then
    lock_shared_target
    CARGO_PROFILE_DIST_STRIP=symbols build_client "$1" dist
    binary=${CARGO_TARGET_DIR:-target}/$1/dist/$program
  fi

  package=$(cargo pkgid --locked -p whisp)
  name=whisp-client-${package##*[#@]}-$platform
  install -D "$binary" "$scratch/$name/$program"
  install -m 644 LICENSE "$scratch/$name"
  third_party_licenses "The Whisp client contains these crates." --no-default-features --target "$1" \
    >"$scratch/$name/third-party-licenses.txt"
  if [[ $1 == "$windows_target" ]]; then
    touch -d "@$SOURCE_DATE_EPOCH" "$scratch/$name"/*
    TZ=UTC zip -9 -X --quiet --junk-paths "$scratch/out/$name.zip" "$scratch/$name"/*
  else
    write_tarball "$name" 9
  fi
}
