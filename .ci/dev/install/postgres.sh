# Recipe: PostgreSQL from conda-forge, in VERSION/usr/.
#
# Tests that run as root start a copy as another user. The programs have their prefix built in, so it is relative to a
# file descriptor, which the tests open on the copy's directory.

say "installing PostgreSQL 13 and 18"
use_conda_client
for version in 13 18; do
  awk -v version="$version" '!/^#/ && index($6, version) { $6 = "usr"; print }' \
    "$root/.ci/tools/conda-postgres.txt" >"$scratch/pins"
  "$conda_client/bin/python" -B "$root/.ci/dev/conda_install.py" "$scratch/pins" \
    "$scratch" "$staging/$version" /proc/self/fd/9
done
