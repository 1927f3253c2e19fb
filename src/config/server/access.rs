//! Parses the admin API tokens in `[admin]` of steerdns.toml.

use std::path::PathBuf;
use std::sync::Arc;

use crate::diagnostic::SourceSpan;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::schema::keywords;
use steerdns_core::authority::plan::access::{AdminRole, ReadPolicy};

/// The parsed access settings of the admin listener. Token files have not been read.
#[derive(Clone, Debug, Default)]
pub struct RawAdminAccess {
    pub tokens: Vec<RawAdminToken>,
    pub read_policy: ReadPolicy,
    /// The span of `read = "token"`, if that is set.
    pub read_auth_span: Option<SourceSpan>,
}

/// A parsed admin token definition.
#[derive(Clone, Debug)]
pub struct RawAdminToken {
    /// The name of the token's owner in the audit log.
    pub name: Arc<str>,
    pub role: AdminRole,
    pub file: SpannedValue<PathBuf>,
}

pub(super) fn parse_admin_access(table: &mut TableReader<'_>) -> RawAdminAccess {
    let read = table.take("read");
    let read_policy =
        read.as_ref().and_then(|value| value.parse_enum(&keywords::READ_POLICIES)).unwrap_or_default();
    let read_auth_span = if read_policy == ReadPolicy::Token { read.map(|value| value.span) } else { None };

    let push = table.take("push_token_file").and_then(|value| value.parse_path());
    let push = push.map(|file| RawAdminToken { name: "push_token_file".into(), role: AdminRole::Push, file });
    let tokens = push.into_iter().chain(table.take_named_entries("token", parse_admin_token)).collect();
    RawAdminAccess { tokens, read_policy, read_auth_span }
}

fn parse_admin_token(value: &ConfigValue<'_>) -> Option<RawAdminToken> {
    let name = value.parse_key_as_label("token").value;
    let mut table = value.parse_named_table("token")?;
    let file = table.take_required("file").and_then(|value| value.parse_path());
    let role = table.take_required("role").and_then(|value| value.parse_enum(&AdminRole::NAMES));
    table.finish();
    Some(RawAdminToken { name, role: role?, file: file? })
}
