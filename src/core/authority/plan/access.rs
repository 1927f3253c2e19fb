//! Access control for the admin listener: roles, and the tokens that grant them.

use std::net::IpAddr;
use std::sync::Arc;

use crate::base::ip::is_public;
use crate::dns::wire::digest::HashedToken;

/// What the holder of a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminRole {
    /// Read everything.
    Read,
    /// Everything: read, make changes, and push node load reports.
    Operate,
    /// Push node load reports.
    Push,
}

impl AdminRole {
    pub const NAMES: [(&str, AdminRole); 3] =
        [("read", AdminRole::Read), ("operate", AdminRole::Operate), ("push", AdminRole::Push)];

    pub fn as_str(self) -> &'static str {
        AdminRole::NAMES.into_iter().find(|(_, role)| *role == self).map_or("", |(name, _)| name)
    }

    /// Returns whether this role has the permissions of `required`.
    pub fn permits(self, required: AdminRole) -> bool {
        self == required || self == AdminRole::Operate
    }
}

/// The access control settings of the admin listener.
#[derive(Clone, Debug, Default)]
pub struct AdminAccess {
    pub tokens: Vec<AdminToken>,
    pub read_policy: ReadPolicy,
}

/// Who may read without a token. Later variants are stricter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadPolicy {
    Anyone,
    /// Clients with loopback or private addresses. Others may read only the metrics.
    #[default]
    PrivateClients,
    Token,
}

impl ReadPolicy {
    /// `client` is `None` if a proxy hides its address.
    pub fn requires_token(self, client: Option<IpAddr>) -> bool {
        match self {
            ReadPolicy::Anyone => false,
            ReadPolicy::PrivateClients => client.is_none_or(|client| is_public(client.to_canonical())),
            ReadPolicy::Token => true,
        }
    }
}

/// An admin token with its holder and role.
#[derive(Clone, Debug)]
pub struct AdminToken {
    /// The holder's name, for the audit log.
    pub name: Arc<str>,
    pub role: AdminRole,
    pub token: HashedToken,
}

impl AdminAccess {
    /// Returns the configured token that matches `presented`. Compares all tokens, so that timing does not
    /// reveal which one matches.
    pub fn authenticate(&self, presented: &str) -> Option<&AdminToken> {
        let keep_match = |found: Option<_>, admin_token| {
            if AdminToken::matches(admin_token, presented) { Some(admin_token) } else { found }
        };
        self.tokens.iter().fold(None, keep_match)
    }

    /// A `push` token suggests that nodes push load reports. Tokens with the `operate` role do not count.
    pub(crate) fn has_push_token(&self) -> bool {
        self.tokens.iter().any(|admin_token| admin_token.role == AdminRole::Push)
    }

    /// Returns whether any token has the permissions of `role`.
    pub fn has_token_for(&self, role: AdminRole) -> bool {
        self.tokens.iter().any(|admin_token| admin_token.role.permits(role))
    }
}

impl AdminToken {
    fn matches(&self, presented: &str) -> bool {
        self.token.matches(presented)
    }
}
