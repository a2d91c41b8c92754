# Lint and type checks for shell, Python, JavaScript and TypeScript. The configuration is in .ci/lint.

python_pattern='\.pyi?$'
javascript_pattern='\.([cm]?[jt]s|[jt]sx)$'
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
  select_files "$javascript_pattern"
  NODE_PATH=$node_tools/node_modules "$node_tools/node_modules/.bin/eslint" \
    --config .ci/lint/eslint.config.cjs --max-warnings 0 "${files[@]}"
}

# tsc accepts a configuration or a file list, not both, so the list goes into a temporary configuration.
typecheck_javascript() (
  use_node_tools
  select_files "$javascript_pattern" "$test_pattern"
  project=$(mktemp "$node_tools/tsconfig.XXXXXX.json")
  trap 'rm -f "$project"' EXIT
  node -p 'const [base, ...files] = process.argv.slice(1).map((file) => path.resolve(file));
    JSON.stringify({ extends: base, files, compilerOptions: { paths: { "*": ["./node_modules/*"] } } })' \
    .ci/lint/tsconfig.json "${files[@]}" >"$project"
  "$node_tools/node_modules/.bin/tsc" --project "$project"
)
