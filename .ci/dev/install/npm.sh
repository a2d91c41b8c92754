# Recipe: the npm packages locked in a directory. Arguments: [DIRECTORY DESCRIPTION], by default the lint tools.

require_packages npm
say "installing ${2:-ESLint and TypeScript}"
cp "$root/${1:-.ci/tools}"/{package.json,package-lock.json} "$staging"
cd "$staging" || exit
npm ci --include=dev --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
