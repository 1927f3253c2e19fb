//! The tokens of the admin listener: `[admin]` of steerdns.toml.

use std::path::PathBuf;
use std::sync::Arc;

use crate::files::document::{Table, Value, Written};
use crate::files::issue::{At, Issue};
use crate::serving::plan::access::AdminRole;

/// The tokens of the admin listener, as they are written.
#[derive(Clone, Debug, Default)]
pub struct WrittenAccess {
    /// The tokens.
    pub tokens: Vec<WrittenToken>,
    /// Where `read = "token"` is written; `None`: requests that only read need no token.
    pub closed: Option<At>,
}

/// A token, as it is written.
#[derive(Clone, Debug)]
pub struct WrittenToken {
    /// The name of the token's owner in the audit log.
    pub name: Arc<str>,
    /// What the token permits.
    pub role: AdminRole,
    /// The file that holds the token.
    pub file: Written<PathBuf>,
}

pub(super) fn access(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> WrittenAccess {
    let read = table.peek("read");
    let is_closed = table.word("read", &[("anyone", false), ("token", true)], issues);
    let push = table.take("push_token_file").and_then(|value| value.path(issues));
    let push = push.map(|file| WrittenToken { name: "push_token_file".into(), role: AdminRole::Push, file });
    let tokens = push.into_iter().chain(table.named("token", issues, token)).collect();
    WrittenAccess { tokens, closed: read.filter(|_| is_closed).map(|value| value.at) }
}

fn token(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenToken> {
    let name = value.label("token", issues).value;
    let mut table = value.named("token", issues)?;
    let file = table.need("file", issues).and_then(|value| value.path(issues));
    let role = table.need("role", issues).and_then(|value| value.word(&AdminRole::NAMES, issues));
    table.finish(issues);
    Some(WrittenToken { name, role: role?, file: file? })
}
