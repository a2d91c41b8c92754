# Every supported version of Node.js and Python, for the slow tests. They are pinned in .ci/tools/*-interpreters.txt.

# Holds one installation prefix per interpreter, such as nodejs-22 and python-3.14.
pinned_interpreters=$cache/tools/interpreters-$(cat "$root"/.ci/tools/{conda,npm}-interpreters.txt | digest)

# On other architectures, the test that needs them reports a skip.
install_interpreters() {
  conda_supports_host || return 0
  install_once "$pinned_interpreters" nodejs-20/bin/node interpreters
}
