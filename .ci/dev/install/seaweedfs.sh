# Recipe: SeaweedFS, an S3 server, from conda-forge, in prefix/.

say "installing SeaweedFS"
use_conda_client
"$conda_client/bin/python" -B "$root/.ci/dev/conda_install.py" "$root/.ci/tools/conda-seaweedfs.txt" \
  "$scratch" "$staging" "$destination"
