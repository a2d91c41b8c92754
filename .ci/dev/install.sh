# Installs one cache directory atomically. Usage: install.sh DIRECTORY FILE RECIPE [ARGUMENT...]
#
# The recipe fills $staging, which is renamed to DIRECTORY on success, and keeps temporary files in $scratch.
# This is a separate process because bash ignores `set -e` in functions whose caller tests the result.
set -euo pipefail
shopt -s inherit_errexit

source "$(dirname "${BASH_SOURCE[0]}")/common.sh"
source "$root/.ci/dev/docker.sh"
source "$root/.ci/dev/packages.sh"
source "$root/.ci/dev/conda.sh"
source "$root/.ci/dev/rocksdb.sh"

destination=$1 expected_file=$2 recipe=$3
shift 3

acquire_lock "$destination.lock"
[[ ! -s $destination/$expected_file ]] || exit 0 # The previous lock holder installed it.

# Not named after the destination: a comma in a build directory breaks linker arguments.
scratch=$cache/partial/$(digest <<<"$destination")
staging=$scratch/staging
trap 'rm -rf "$scratch"' EXIT
rm -rf "$scratch"
mkdir -p "$staging"

# shellcheck source=/dev/null
source "$root/.ci/dev/install/$recipe.sh"

[[ -s $staging/$expected_file ]] || fail "the $recipe installation did not produce $expected_file"
sync "$staging/$expected_file"
rm -rf "$destination"
mv -T "$staging" "$destination"
