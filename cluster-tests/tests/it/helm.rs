//! The chart in deploy/helm, against a real Kubernetes API server, and in pods of a real kubelet.

mod kubernetes;
mod slow;
mod worker;
