# The manual as HTML with search.

source .ci/dev/lint-scripts.sh

# Copies the manual's Markdown and images, without the files that Git ignores.
stage_manual() { # DESTINATION
  select_files '^docs/' '/\.|/book\.toml$'
  python3 .ci/dev/stage_manual.py "$1" "${files[@]}"
}

# Replaces DIRECTORY, an absolute path.
build_manual() ( # DIRECTORY
  require_packages python3
  use_tool mdbook
  book=$(mktemp -d)
  trap 'rm -rf "$book"' EXIT
  cp docs/book.toml "$book"
  stage_manual "$book/src"
  # mdBook only warns of text that it takes for an HTML tag, and leaves it out.
  warnings=$(MDBOOK_LOG=warn mdbook build --dest-dir "$1" "$book" 2>&1) || fail "$warnings"
  [[ -z $warnings ]] || fail "$warnings"
  rm "$1"/{.nojekyll,404.html}
  chmod -R u=rwX,go=rX "$1"
)
