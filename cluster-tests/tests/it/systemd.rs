//! Nodes under systemd and cgroup v2, in virtual machines that run Debian's kernel.

mod guest;
mod slow;
