//! Pulls and unpacks OCI images for the process backend.
