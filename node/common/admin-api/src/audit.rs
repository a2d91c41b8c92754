//! The page sizes of the audit trail.

pub const MAX_AUDIT_PAGE: usize = 1000;

pub const DEFAULT_AUDIT_PAGE: usize = 50;
