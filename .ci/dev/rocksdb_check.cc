// Link check for librocksdb.a: creates a database at argv[1], which fails unless the library supports LZ4.
#include <cstdio>

extern "C" {
void *rocksdb_options_create();
void rocksdb_options_set_create_if_missing(void *options, unsigned char value);
void rocksdb_options_set_compression(void *options, int compression);
void *rocksdb_open(const void *options, const char *path, char **error);
void rocksdb_close(void *database);
}

constexpr int kLz4Compression = 4;

int main(int, char **argv) {
  void *options = rocksdb_options_create();
  rocksdb_options_set_create_if_missing(options, 1);
  rocksdb_options_set_compression(options, kLz4Compression);
  char *error = nullptr;
  void *database = rocksdb_open(options, argv[1], &error);
  if (error != nullptr) {
    std::fprintf(stderr, "%s\n", error);
    return 1;
  }
  rocksdb_close(database);
}
