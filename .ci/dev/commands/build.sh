# ./dev build [--dist]

source .ci/dev/binary.sh

main() {
  case $* in
    '') build_binary release ;;
    --dist) WHISP_ROCKSDB=source build_binary dist ;;
    *) fail "build accepts only --dist, not '$*'" ;;
  esac
}
