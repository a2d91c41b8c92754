# ./dev build [--dist | --previous]

source .ci/dev/binary.sh

main() {
  case $* in
    '') build_binary release ;;
    --dist) WHISP_ROCKSDB=source build_binary dist ;;
    --previous)
      prepare_build git
      use_shared_target
      build_previous_release
      say "built $previous_binary"
      ;;
    *) fail "build accepts only --dist or --previous, not '$*'" ;;
  esac
}
