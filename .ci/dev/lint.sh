# The static checks. All of them run even if one fails.

source .ci/dev/lint-docs.sh
source .ci/dev/lint-scripts.sh

# NAME:FUNCTION. These run in the background, beside the downloads and clippy.
small_linters=(
  rustfmt:check_formatting
  shellcheck:lint_shell
  ruff:lint_python
  mypy:typecheck_python
  eslint:lint_javascript
  tsc:typecheck_javascript
  eslint-dashboard:lint_dashboard
  tsc-dashboard:typecheck_dashboard
  actionlint:lint_workflows
  links:check_links
  manual:check_manual
  cargo-deny:check_dependencies
)

start_small_linters() {
  local linter
  for linter in "${small_linters[@]}"; do start_job "${linter%:*}" buffered run_linter "${linter%:*}" "${linter#*:}"; done
}

run_linter() { # NAME FUNCTION
  say "$1"
  "$2"
}

await_small_linters() {
  local linter
  for linter in "${small_linters[@]}"; do await_phase "${linter%:*}"; done
}

check_formatting() {
  cargo fmt --all --check
}

lint_rust() {
  run_cargo clippy --workspace --all-targets --locked -- -D warnings
}

check_dependencies() {
  use_tool cargo-deny
  cargo-deny --log-level error --locked --all-features check --hide-inclusion-graph bans licenses sources
}
