# ./dev dist [--client TARGET] [--binary FILE] [--out DIR]

source .ci/dev/binary.sh
source .ci/dev/dist-client.sh
source .ci/dev/dist-deb.sh
source .ci/dev/dist-files.sh

main() {
  local binary='' client='' out='' built
  parse_arguments "$@"
  umask 022
  scratch=$(mktemp -d)
  trap 'stop_jobs; rm -rf "$scratch"' EXIT
  mkdir "$scratch/out"
  SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
  export SOURCE_DATE_EPOCH
  if [[ -n $client ]]; then package_client "$client" "$binary"; else package_server "$binary"; fi

  built=("$scratch"/out/*)
  (cd "$scratch/out" && sha256sum "${built[@]##*/}" >SHA256SUMS)
  if [[ -z $out ]]; then
    out=$root/target/packages${client:+-$client}
    rm -rf "$out" # deploy/Dockerfile expects a single version there.
  fi
  mkdir -p "$out"
  mv "$scratch"/out/* "$out"
  say "built ${built[*]##*/} and SHA256SUMS in $out"
}

# Leaves the tarball and the Debian package in $scratch/out. An empty BINARY is built.
package_server() { # BINARY
  local binary=$1 gzip_level=1 deb_compression=(-Zgzip -z1) name deb
  [[ -z $binary ]] || read_version "$binary"
  have dpkg-deb || fail "dist needs Debian's tools; on other systems, use ./dev build --dist"
  require_toolchain binutils dpkg-dev git
  if [[ -z $binary ]]; then
    WHISP_ROCKSDB=source build_binary dist
    binary=target/dist/whisp gzip_level=9 deb_compression=(-Zxz)
    read_version "$binary"
  fi
  name=whisp-$version-linux-$(uname -m)
  deb=whisp_${version/-/\~}_$(dpkg --print-architecture).deb

  say "packaging whisp $version"
  stage_files "$binary" "$scratch/$name"
  write_tarball "$name" "$gzip_level"
  build_deb "$scratch/$name" "$scratch/out/$deb" "${deb_compression[@]}"
}

# Sets main's local variables. Relative paths start from the caller's directory.
parse_arguments() {
  local value
  while (($# > 0)); do
    [[ $1 != --*=* ]] || set -- "${1%%=*}" "${1#*=}" "${@:2}"
    [[ $1 =~ ^--(client|binary|out)$ ]] || fail "dist accepts only --client TARGET, --binary FILE and --out DIR, not '$1'"
    [[ -n ${2:-} ]] || fail "$1 needs a value"
    [[ $2 == /* ]] && value=$2 || value=$caller_directory/$2
    case $1 in
      --client) client=$2 ;;
      --binary) binary=$value ;;
      --out) out=$value ;;
    esac
    shift 2
  done
  [[ -z $binary || (-f $binary && -x $binary) ]] || fail "$binary is not an executable file; ./dev build creates one"
  [[ ! -e $out || -d $out ]] || fail "$out is not a directory; choose another --out"
}

# Sets $version. The binary must run here, because it also generates the man pages and completions.
read_version() { # BINARY
  [[ $("$1" --version 2>/dev/null) =~ ^whisp\ ([0-9][0-9A-Za-z.+-]*)$ ]] \
    || fail "$1 is not a whisp binary that runs on this machine; ./dev build creates one"
  version=${BASH_REMATCH[1]}
}
