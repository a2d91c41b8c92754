# The link check. It makes no network request, so it does not check links to other sites.

source .ci/dev/manual.sh

check_manual() {
  use_tool lychee
  build_manual "$root/target/manual"
  lychee --offline --include-fragments --no-progress 'target/manual/**/*.html'
}

check_links() {
  local status=0
  use_tool lychee
  select_files '\.md$'
  lychee --offline --include-fragments --no-progress "${files[@]}" || status=1
  select_files . '\.md$'
  mentioned_pages "${files[@]}" | lychee --offline --include-fragments --no-progress - || status=1
  return "$status"
}

# Source files, messages and scripts name a page by its path from the repository's root. Prints those paths as links.
# A line that cites a "Source:" names another project's page.
mentioned_pages() { # FILE...
  grep -Ihv '//[/!] Source: ' "$@" | grep -oP '(?<![\w/])docs/[\w/.-]+\.md(#[\w-]+)?' | sort -u |
    while read -r page; do echo "<file://${root// /%20}/$page>"; done
}
