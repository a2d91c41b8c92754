//! Authentication, and administration of users and their limits.
//!
//! - [`Authenticator`]: the `Authorization` header to an [`protocol::identity::Identity`].
//! - [`Directory`]: all credentials in memory, kept current by what `meta` applies.
//! - [`DataKey`]: the key file that credentials are verified and sealed with.
//! - [`Users`]: the commands of `whisp user` and `whisp limits`.
//! - `RoleKeys`: the commands of `whisp key`.
//! - `AdminTokens`: the tokens of remote administration.

mod actor;
mod admin_tokens;
mod admitted;
mod authenticate;
mod departure;
mod directory;
mod error;
mod failures;
mod generations;
mod guest;
mod holder;
mod limit_review;
mod limits;
mod orphans;
mod principal;
mod role;
mod role_keys;
mod standing;
mod users;

pub use whisp_admin_api::{Credentials, CredentialsError, IdentityEntry, LimitsUpdate, NamespaceCredentials, NewUser};
pub use whisp_cluster::data_key::{DataKey, DataKeyError};

pub use self::{
    admin_tokens::{AdminTokenError, AdminTokens},
    admitted::{AUTH_KEY, AdmittedInput, keys_in_forms, passed_keys},
    authenticate::Refusal,
    failures::{AddressCounts, FailedLogins},
    generations::{Generation, Generations},
    holder::KeyHolder,
    limit_review::LimitReview,
    principal::FeedAccess,
    role::{Access, Caller, Role},
    role_keys::{CreatedKey, KeyError, KeyInfo, NewKey, Person, RoleKeys},
    standing::Standing,
};
pub use self::{
    authenticate::{AuthError, Authenticator},
    directory::Directory,
    error::UserError,
    guest::{GUEST_KEY, create_guest, remove_guest},
    users::Users,
};

#[cfg(test)]
mod tests;
