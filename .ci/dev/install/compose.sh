# Recipe: Docker Compose from conda-forge, in bin/. Debian 12 has only version 1, which is no longer maintained.

say "installing Docker Compose"
conda_extract docker-compose "$scratch/package"
install -D -t "$staging/bin" "$scratch/package/bin/docker-compose"
