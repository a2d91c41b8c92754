# The images of the virtual machines that cluster-tests/tests/it/vm.rs boots, one in each directory of $vm_image.

vm_image=$cache/vm/$(cat "$root"/.ci/dev/install/vm-{host,image}.sh /etc/os-release | digest)

# Only root on x86-64 can build the images. Without them, the tests report that they were skipped.
build_vm_image() {
  [[ $EUID == 0 && $(uname -m) == x86_64 ]] || return 0
  require_packages qemu-system-x86 mmdebstrap e2fsprogs debian-archive-keyring
  install_once "$vm_image/debian-12" root.ext4 vm-host bookworm
  install_once "$vm_image/debian-13" root.ext4 vm-host trixie
  install_once "$vm_image/systemd" root.ext4 vm-image
}
