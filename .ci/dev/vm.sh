# The virtual machine in which cluster-tests/tests/it/systemd.rs runs nodes under systemd and cgroup v2.

vm_image=$cache/vm/$(cat "$root/.ci/dev/install/vm-image.sh" /etc/os-release | digest)

# Only root can build the image. Without it, the tests report that they were skipped.
build_vm_image() {
  ((EUID == 0)) || return 0
  have qemu-system-x86_64 || require_packages qemu-system-x86
  install_once "$vm_image" root.ext4 vm-image
}
