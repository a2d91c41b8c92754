# Recipe: CouchDB with its Erlang runtime from conda-forge, in prefix/.

say "installing CouchDB"
use_conda_client
"$conda_client/bin/python" -B "$root/.ci/dev/conda_install.py" "$root/.ci/tools/conda-couchdb.txt" \
  "$scratch" "$staging" "$destination"
