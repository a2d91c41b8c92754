# Recipe: a self-contained librocksdb.a from conda-forge's package.
# The cache key in rocksdb.sh does not cover this file: change the key when a change here affects the library.

crate_directory() { # NAME
  grep -oP "\"manifest_path\":\"\K[^\"]*/$1(-[0-9][^/\"]*)?(?=/Cargo.toml)" "$scratch/metadata.json" \
    || fail "cannot find the source of the $1 crate"
}

# Root downloads first, because it may be installing these packages meanwhile.
can_install_packages || require_packages "${prebuilt_rocksdb_packages[@]}"
say "installing prebuilt RocksDB $(conda_version rocksdb)"
conda_extract rocksdb "$scratch/rocksdb"
conda_extract libstdcxx-devel_linux-64 "$scratch/libstdcxx"

require_packages "${prebuilt_rocksdb_packages[@]}"
cargo metadata --locked --quiet --format-version 1 --filter-platform "$(rustc --print host-tuple)" >"$scratch/metadata.json"
rocksdb_source=$(crate_directory librocksdb-sys)/rocksdb
lz4_source=$(crate_directory lz4-sys)/liblz4/lib
cd "$scratch" || exit

# The package was compiled without hardware CRC32C, so that one object file is replaced.
g++ -std=c++20 -O3 -fPIC -DNDEBUG -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -msse4.2 -mpclmul \
  -I"$rocksdb_source" -I"$rocksdb_source/include" -c "$rocksdb_source/util/crc32c.cc" -o crc32c.cc.o
mv rocksdb/lib/librocksdb.a rocksdb.a
ar rs rocksdb.a crc32c.cc.o

# The package also needs a newer libstdc++ than Debian 12 has, and three codecs that the crate does not link.
cp libstdcxx/lib/gcc/*/*/libstdc++.a stdcxx.a
for codec in snappy zstd z; do cp "$(static_library "$codec")" "$codec.a"; done
{
  echo create librocksdb.a
  printf 'addlib %s.a\n' rocksdb stdcxx snappy zstd z
  echo save
} | ar -M

gcc -c "$lz4_source/lz4.c" "$lz4_source/lz4hc.c"
check_rocksdb "$scratch" librocksdb.a lz4.o lz4hc.o
grep -q 'Fast CRC32 supported: Supported' check-db/LOG || fail "RocksDB link check: hardware CRC32C is not in use"
mv librocksdb.a "$staging"
