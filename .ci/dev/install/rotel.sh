# Recipe: Rotel, an OpenTelemetry collector that its makers publish as a Python package.
require_packages python3-venv
say "installing Rotel"
python3 -m venv "$scratch/venv"
"$scratch/venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile --only-binary :all: \
  --no-deps --target "$scratch/packages" rotel==0.0.1a15 || fail "pip could not install Rotel"
install -m 755 "$scratch/packages/rotel/rotel-agent" "$staging"
