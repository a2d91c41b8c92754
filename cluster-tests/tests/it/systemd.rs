//! Nodes under systemd and cgroup v2, in virtual machines that run Debian's kernel.

mod forks;
mod guest;
mod slow;
