# Runs tests with cargo-nextest and reports the ones that could not run.

run_nextest() ( # PROFILE [NEXTEST_ARGUMENT...]
  status=0
  WHISP_SKIP_LOG=$(mktemp)
  trap 'rm -f "$WHISP_SKIP_LOG"' EXIT
  # These variables take precedence over .config/nextest.toml, including its per-test overrides.
  export WHISP_SKIP_LOG NEXTEST_RETRIES=0 NEXTEST_NO_TESTS=fail
  cargo nextest run --locked --profile "$@" || status=$?
  report_skips "$WHISP_SKIP_LOG"
  exit "$status"
)

# `whisp_testkit::skip` appends one line per test. Nextest counts those tests as passed.
report_skips() { # LOG
  [[ -s $1 ]] || return 0
  say "these tests could not run on this machine:"
  sort -u "$1" | sed 's/^/skipped: /' >&2
  ((EUID != 0)) || fail "no test may be skipped when running as root"
}
