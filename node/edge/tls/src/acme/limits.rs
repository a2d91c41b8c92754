//! Let's Encrypt's rate limits (<https://letsencrypt.org/docs/rate-limits/>), as token buckets like the CA's own.
//!
//! The write that leases an order also takes a token of every limit that the order may use, and its outcome returns the
//! unused ones. A crash can therefore waste a token, but cannot exceed a limit.

use protocol::{
    EntityName,
    document::{Document, Table},
};
use serde::{Deserialize, Serialize};

const HOUR: i64 = 3600;
const WEEK: i64 = 7 * 24 * HOUR;
/// One namespace may use this percentage of a limit that it shares with others.
const NAMESPACE_PERCENT: i64 = 80;

/// The use of one [`Limit`]. Key: the CA's directory and [`Limit::key`]. A full bucket need not be stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bucket {
    /// When all tokens will have been refilled, in seconds since the Unix epoch.
    pub full_at: i64,
}

impl Document for Bucket {
    const TABLE: Table = Table::ACME_RATE_LIMITS;
}

/// What an order has used at the CA.
#[derive(Debug, Clone, Copy)]
pub(super) enum OrderOutcome<'a> {
    Issued {
        renew_at: i64,
    },
    /// No certificate was issued. `retry_at` is from the CA's `Retry-After`.
    Failed {
        error: &'a str,
        retry_at: Option<i64>,
    },
    /// The CA may have issued a certificate that did not arrive.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Counted {
    NewOrders,
    DomainCertificates,
    NameCertificates,
    Failures,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Limit<'a> {
    counted: Counted,
    /// The host name or registered domain. Empty for the account.
    subject: &'a str,
    capacity: i64,
    /// Set if this is one namespace's share.
    pub namespace: Option<&'a EntityName>,
}

impl<'a> Limit<'a> {
    /// The limits on every order. A renewal has no others, so no other name can use up its tokens.
    pub fn of_name(name: &'a str) -> Vec<Self> {
        let limit = |counted| Self { counted, subject: name, capacity: 5, namespace: None };
        vec![limit(Counted::NameCertificates), limit(Counted::Failures)]
    }

    /// The further limits on the first certificate of `name`.
    pub fn shared(name: &'a str, namespace: Option<&'a EntityName>, certificates_per_week: u32) -> Vec<Self> {
        let orders = Self { counted: Counted::NewOrders, subject: "", capacity: 300, namespace: None };
        let certificates = Self {
            counted: Counted::DomainCertificates,
            subject: registered_domain(name),
            capacity: certificates_per_week.into(),
            namespace: None,
        };
        let share =
            |limit: Self| Self { capacity: (limit.capacity * NAMESPACE_PERCENT / 100).max(1), namespace, ..limit };
        match namespace {
            Some(_) => vec![orders, certificates, share(orders), share(certificates)],
            None => vec![orders, certificates],
        }
    }

    pub fn key(&self) -> String {
        let kind = match self.counted {
            Counted::NewOrders => "orders",
            Counted::DomainCertificates => "domain",
            Counted::NameCertificates => "name",
            Counted::Failures => "failures",
        };
        format!("{kind}/{}/{}", self.subject, self.namespace.map_or("", EntityName::as_str))
    }

    pub fn describe(&self) -> String {
        let Self { capacity, subject, .. } = self;
        let scope = self.namespace.map(|namespace| format!(" for the namespace {namespace}")).unwrap_or_default();
        match self.counted {
            Counted::NewOrders => format!("{capacity} new orders in 3 hours{scope}"),
            Counted::DomainCertificates => format!("{capacity} new certificates a week under {subject}{scope}"),
            Counted::NameCertificates => format!("{capacity} certificates a week for one name"),
            Counted::Failures => format!("{capacity} failed orders an hour for one name"),
        }
    }

    /// When `bucket` has a token.
    pub fn available_at(&self, bucket: Bucket) -> i64 {
        bucket.full_at - (self.capacity - 1) * self.refill_interval()
    }

    pub fn take(&self, bucket: Bucket, now: i64) -> Bucket {
        Bucket { full_at: bucket.full_at.max(now) + self.refill_interval() }
    }

    /// `bucket` after the end of an order that took a token from it.
    pub fn settle(&self, bucket: Bucket, outcome: OrderOutcome<'_>) -> Bucket {
        let full_at = match (outcome, self.counted) {
            // Other clients of the CA have used the tokens, so the other names must wait too.
            (OrderOutcome::Failed { error, retry_at: Some(retry_at) }, _) if self.is_named_in(error) => {
                bucket.full_at + (retry_at - self.available_at(bucket)).max(0)
            }
            (OrderOutcome::Failed { .. }, Counted::DomainCertificates | Counted::NameCertificates)
            | (OrderOutcome::Issued { .. }, Counted::Failures) => bucket.full_at - self.refill_interval(),
            // A CA whose certificates last for a day cannot have this limit.
            (OrderOutcome::Issued { renew_at }, Counted::NameCertificates) => bucket.full_at.min(renew_at),
            _ => bucket.full_at,
        };
        Bucket { full_at }
    }

    /// Let's Encrypt's refusals link to the section about their limit.
    fn is_named_in(&self, error: &str) -> bool {
        match (self.counted, self.namespace) {
            (Counted::NewOrders, None) => error.contains("#new-orders-per-account"),
            (Counted::DomainCertificates, None) => error.contains("#new-certificates-per-registered-domain"),
            _ => false,
        }
    }

    fn refill_interval(&self) -> i64 {
        let period = match self.counted {
            Counted::NewOrders => 3 * HOUR,
            Counted::DomainCertificates | Counted::NameCertificates => WEEK,
            Counted::Failures => HOUR,
        };
        (period + self.capacity - 1) / self.capacity
    }
}

/// The last two labels. Without the Public Suffix List, all of `co.uk` shares one limit, which is stricter than the CA.
fn registered_domain(name: &str) -> &str {
    name.rmatch_indices('.').nth(1).map_or(name, |(dot, _)| &name[dot + 1..])
}
