# Lint and type checks for shell, workflows, Python, JavaScript and TypeScript. The configuration is in .ci/lint.

python_pattern='\.pyi?$'
javascript_pattern='\.([cm]?[jt]s|[jt]sx)$'
dashboard_ui=node/edge/dashboard/ui
# Test code is linted but not type-checked.
test_pattern='(^|/)(tests?|cluster-tests|testkit)/|(^|/)(test_[^/]*|[^/]*_test|conftest)\.py$|\.(test|spec)\.[a-z]+$'

# Sets $files to the matching files, tracked or not, that are neither ignored by git nor exempt.
select_files() { # PATTERN [EXCLUDED_PATTERN]
  local listing file
  listing=$(list_files | tr '\0' '\n' | sort -u | grep -vxFf .ci/lint/exempt.txt)
  files=()
  while IFS= read -r file; do
    if [[ $file =~ $1 && ! $file =~ ${2:-^$} && -f $file ]]; then files+=("./$file"); fi
  done <<<"$listing"
}

list_files() (
  if [[ ! -e .git ]]; then # A source archive: git needs an empty repository to apply .gitignore.
    GIT_DIR=$(mktemp -d)
    trap 'rm -rf "$GIT_DIR"' EXIT
    export GIT_DIR GIT_WORK_TREE=$root
    git init --quiet
  fi
  git ls-files -z --cached --others --exclude-standard
)

lint_shell() {
  use_tool shellcheck
  select_files '^dev$|^\.ci/run$|\.sh$'
  shellcheck --external-sources "${files[@]}"
}

lint_workflows() {
  use_tool shellcheck # actionlint runs it on each step's script.
  use_tool actionlint
  actionlint .github/workflows/*.yml
}

lint_python() {
  use_python_tools
  select_files "$python_pattern"
  "$python_tools/bin/ruff" check --quiet --no-cache --config .ci/lint/ruff.toml "${files[@]}"
}

# One run per directory: mypy rejects two scripts with the same name in a single run.
typecheck_python() {
  local directory directories file group status=0
  use_python_tools
  select_files "$python_pattern" "$test_pattern"
  mapfile -t directories < <(dirname "${files[@]}" | sort -u)
  for directory in "${directories[@]}"; do
    group=()
    for file in "${files[@]}"; do [[ ${file%/*} != "$directory" ]] || group+=("$file"); done
    "$python_tools/bin/python" -m mypy --config-file .ci/lint/mypy.ini --cache-dir "$cache/mypy" "${group[@]}" || status=1
  done
  return "$status"
}

lint_javascript() {
  use_node_tools
  select_files "$javascript_pattern" "^$dashboard_ui/"
  run_eslint .ci/lint/eslint.config.cjs "${files[@]}"
}

lint_dashboard() {
  use_node_tools
  select_files "^$dashboard_ui/.*$javascript_pattern"
  run_eslint .ci/lint/eslint.dashboard.cjs "${files[@]}"
}

run_eslint() { # CONFIGURATION FILE...
  NODE_PATH=$node_tools/node_modules "$node_tools/node_modules/.bin/eslint" --max-warnings 0 --config "$@"
}

# tsc accepts a configuration or a file list, not both, so the list goes into a temporary configuration.
typecheck_javascript() (
  use_node_tools
  select_files "$javascript_pattern" "$test_pattern|^$dashboard_ui/"
  project=$(mktemp "$node_tools/tsconfig.XXXXXX.json")
  trap 'rm -f "$project"' EXIT
  node -p 'const [base, ...files] = process.argv.slice(1).map((file) => path.resolve(file));
    JSON.stringify({ extends: base, files, compilerOptions: { paths: { "*": ["./node_modules/*"] } } })' \
    .ci/lint/tsconfig.json "${files[@]}" >"$project"
  "$node_tools/node_modules/.bin/tsc" --project "$project"
)

# tsc looks for packages above a source file, so it checks a copy of the sources beside the cached packages.
typecheck_dashboard() (
  use_node_tools
  packages=$cache/tools/dashboard-$(digest <"$dashboard_ui/package-lock.json")
  install_once "$packages" node_modules/react/package.json npm "$dashboard_ui" "the dashboard's packages"
  copy=$(mktemp -d "$packages/check.XXXXXX")
  trap 'rm -rf "$copy"' EXIT
  cp -r --parents "$dashboard_ui"/{src,build.mjs,tsconfig.json} "$copy"
  cd "$copy" || exit
  tsc=$node_tools/node_modules/.bin/tsc
  "$tsc" --project "$dashboard_ui" &&
    "$tsc" --strict --allowJs --checkJs --noEmit --skipLibCheck --target es2022 --module nodenext \
      --typeRoots "$node_tools/node_modules/@types" --types node "$dashboard_ui/build.mjs"
)
