# Recipe: the npm packages locked in .ci/tools.

require_packages npm
say "installing ESLint and TypeScript"
cp "$root"/.ci/tools/{package.json,package-lock.json} "$staging"
cd "$staging" || exit
npm ci --include=dev --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel=error
