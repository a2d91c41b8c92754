# Recipe: a Python virtual environment. Arguments: REQUIREMENTS_FILE...
# The final rename breaks the shebang lines in bin/, so callers use `bin/python -m MODULE`.

require_packages python3-venv
say "installing the Python packages in ${*#"$root"/}"
python3 -m venv "$staging"
"$staging/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile --only-binary :all: \
  "${@/#/--requirement=}" || fail "pip could not install ${*#"$root"/}"
