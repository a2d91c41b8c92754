# The static checks. All of them run even if one fails.

source .ci/dev/lint-docs.sh
source .ci/dev/lint-scripts.sh

lint_phases() {
  phase rustfmt check_formatting
  phase shellcheck lint_shell
  phase ruff lint_python
  phase mypy typecheck_python
  phase eslint lint_javascript
  phase tsc typecheck_javascript
  phase eslint-dashboard lint_dashboard
  phase tsc-dashboard typecheck_dashboard
  phase actionlint lint_workflows
  phase links check_links
  phase manual check_manual
  phase cargo-deny check_dependencies
  phase clippy lint_rust
}

check_formatting() {
  require_rust_component rustfmt fmt
  cargo fmt --all --check
}

lint_rust() {
  require_rust_component clippy clippy
  run_cargo clippy --workspace --all-targets --locked -- -D warnings
}

check_dependencies() {
  use_tool cargo-deny
  local checks=(bans licenses sources)
  if curl -sfI --max-time 10 -o /dev/null https://github.com/rustsec/advisory-db; then
    checks+=(advisories)
  else
    say "not checking security advisories: the RustSec database is unreachable"
  fi
  cargo-deny --log-level error --locked --all-features check --hide-inclusion-graph "${checks[@]}"
}
