//! Access to the admin listener: roles, and the tokens that grant them.

use std::sync::Arc;

use crate::dns::wire::digest::HashedToken;

/// What the holder of a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Read everything.
    Read,
    /// Everything: read, change, and push the load of nodes.
    Operate,
    /// Push the load of nodes.
    Push,
}

impl Role {
    /// All roles, with their names in files.
    pub const WORDS: [(&str, Role); 3] =
        [("read", Role::Read), ("operate", Role::Operate), ("push", Role::Push)];

    /// The role's name in files.
    pub fn word(self) -> &'static str {
        Role::WORDS.into_iter().find(|(_, role)| *role == self).map_or("", |(word, _)| word)
    }

    /// Whether the role permits what requires the `other` role.
    pub fn holds(self, other: Role) -> bool {
        self == other || self == Role::Operate
    }
}

/// Access to the admin listener.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The tokens and their roles.
    pub tokens: Vec<Granted>,
    /// Whether reading requires a token too; default false.
    pub is_closed: bool,
}

/// A token and its role.
#[derive(Clone, Debug)]
pub struct Granted {
    /// The holder's name, for the audit log.
    pub name: Arc<str>,
    /// What the token's holder may do.
    pub role: Role,
    /// The token.
    pub token: HashedToken,
}

impl Access {
    /// The holder of the presented token. Compares all tokens, so that timing does not reveal which one matches.
    pub fn holder(&self, said: &str) -> Option<&Granted> {
        let fits = |found: Option<_>, granted| if Granted::is(granted, said) { Some(granted) } else { found };
        self.tokens.iter().fold(None, fits)
    }

    /// Whether a token for pushing exists, which suggests that nodes push their load. Tokens that permit everything do not count.
    pub fn tells_load(&self) -> bool {
        self.tokens.iter().any(|granted| granted.role == Role::Push)
    }

    /// Whether any token permits what requires `role`.
    pub fn has(&self, role: Role) -> bool {
        self.tokens.iter().any(|granted| granted.role.holds(role))
    }
}

impl Granted {
    fn is(&self, said: &str) -> bool {
        self.token.matches(said)
    }
}
