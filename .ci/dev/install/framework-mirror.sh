# Recipe: projects/, with new Vite, Next.js and Django projects, and mirror/, with every package and toolchain that a
# node downloads for them. A static file server can serve the mirror to a machine without a network.

say "generating framework projects and their mirror for the package tests"
use_conda_client
mkdir -p "$staging"/{projects,mirror/pypi}
cd "$staging/projects" || exit

export npm_config_cache=$scratch/npm npm_config_loglevel=error npm_config_omit_lockfile_registry_resolved=false
npx --yes create-vite@9.4.1 vite --template vanilla --no-interactive >/dev/null
npx --yes create-next-app@16.4.3 next --empty --js --app --no-linter --no-tailwind --use-npm --skip-install \
  --disable-git --yes >/dev/null
for project in vite next; do
  (cd "$project" && npm install --ignore-scripts --no-audit --no-fund >/dev/null && rm -r node_modules)
done

# Django 5.2 runs on Debian 12's Python, and 6.1 needs a newer one.
pip=("$conda_client/bin/python" -m pip --quiet --disable-pip-version-check)
"${pip[@]}" install --no-compile --target "$scratch/django" django==5.2.20
for version in 5.2.20 6.1.4; do
  project=django${version%%.*}
  mkdir "$project"
  PYTHONPATH=$scratch/django "$conda_client/bin/python" -m django startproject mysite "$project"
  echo "django==$version" >"$project/requirements.txt"
  "${pip[@]}" download --only-binary=:all: --python-version 3.13 --dest "$staging/mirror/pypi" "django==$version" gunicorn
done

"$conda_client/bin/python" -B "$root/.ci/dev/static_mirror.py" "$staging" "$npm_config_cache" \
  nodejs=18 nodejs=24 python=3.11,pip python=3.13,pip uv
cd "$root" || exit
