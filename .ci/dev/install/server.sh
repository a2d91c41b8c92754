# Recipe: runs the recipe of a test server, then writes the marker that records which pins it used.

# shellcheck source=/dev/null
source "$root/.ci/dev/install/$1.sh"
echo "$1" >"$staging/$expected_file"
