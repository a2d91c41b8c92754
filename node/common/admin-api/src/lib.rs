//! The request and response bodies of the admin API, which the node and the command line share.
//!
//! The client-only build includes this crate, so it does no I/O and depends on no other part of the node. A client may
//! talk to a node of another release: a new field of a response needs a default, and one of a request is omitted when
//! unset. [`Quota`] is also stored, and peers exchange [`RunningTask`] and [`GroupReport`].

mod admin_tokens;
mod audit;
mod backup;
mod backup_status;
mod cluster_token;
mod common;
mod credentials;
mod domains;
pub mod encrypted_backup;
mod images;
mod leftovers;
mod limits;
mod memory;
mod nodes;
mod notifications;
mod pools;
mod problems;
mod quotas;
mod records;
mod status;
mod tls;
mod tolerance;
mod toolchains;
mod upgrade;
mod usage;
mod users;
mod verify;

pub use protocol::peer::timers::TimersMs;

pub use self::records::{DeleteRecords, DeletedRecords};
pub use self::{
    admin_tokens::{ADMIN_TOKEN_PREFIX, AdminTokenInfo, CreatedToken, NewToken, WhichToken},
    audit::{AuditEntry, DEFAULT_AUDIT_PAGE, MAX_AUDIT_PAGE},
    backup::BackupSelection,
    backup_status::BackupStatus,
    cluster_token::{MAX_TOKEN_LENGTH, RotateToken, RotationProgress},
    common::REMOTE_PREFIX,
    credentials::KEY_LENGTH,
    domains::{Domain, GrantDomain, Host, ReleaseHost, RevokeDomain},
    images::WhichImage,
    leftovers::{Kept, Leftovers},
    limits::{Enforce, LimitsStored, THROTTLING_PATH, Throttling},
    memory::{Audience, MemoryHolder, MemoryUsage},
    nodes::{ListedNode, NodeLabels, NodeRole, RemovalAccepted, RemoveNode, RunningTask},
    notifications::{NewNotificationTarget, NotificationTarget, WhichNotificationTarget},
    problems::{DISK_FULL, DISK_SLOW, LOG_DROPPED, Problem, Severity, enumerate},
    quotas::{Quota, QuotaReport, SetQuota, Used, WorkerMemory},
    status::{DiskUsage, FullStatus},
    tls::{Authority, Renew, TlsStatus},
    tolerance::{FaultTolerance, LostShard},
    toolchains::{ToolchainEntry, ToolchainId, ToolchainOrigin, ToolchainRemoval, ToolchainReport, WantedToolchain},
    upgrade::{AffectedActions, Confirmation, FinalizePlan, MemberVersion, NextStep, UpgradeProgress},
    usage::{Grouping, Prices, StoredState, UsageFigures, UsageReport, UsageRow},
    users::{CreatedUser, Departed, RotateKey},
    verify::CODE_GROUP,
};
pub use self::{
    cluster_token::Token,
    common::{Done, OfNamespace, Refusal},
    credentials::{Credentials, CredentialsError},
    images::{CachedImage, ImageReport},
    limits::{LimitsUpdate, SetLimits},
    nodes::{DrainNode, NodeInfo, NodeState, WhichNode},
    pools::{ActionReport, PoolReport, PrewarmReport},
    status::{BackendStatus, DiskStatus, GroupReport, SessionStatus, Status, TimerReport},
    tls::{CertificateReport, CertificateSource, CertificateStatus},
    users::{
        BlockUser, DeleteUser, GetUser, IdentityEntry, Inheritance, ListUsers, NamespaceCredentials, NewUser, Whois,
    },
    verify::{CompareReplicas, Compared, Replica, Verdict},
};
