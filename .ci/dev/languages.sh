# The host toolchains that the slow tests of actions in Java, Ruby and Swift use.

# Only root can install them. Other users' runs report which tests were skipped.
install_action_languages() {
  ((EUID == 0)) && have apt-get || return 0
  require_packages composer default-jdk-headless maven ruby
  install_server swift-root
}
