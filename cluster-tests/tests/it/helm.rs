//! The chart in deploy/helm, against a real Kubernetes API server. No kubelet runs, so no pod does.

mod kubernetes;
mod slow;
