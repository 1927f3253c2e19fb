//! Who may do what at the admin listener.

use super::world::World;
use crate::dns::wire::digest::HashedToken;
use crate::files::issue::Issue;
use crate::files::read::secrets;
use crate::files::server::access::WrittenToken;
use crate::files::text::words::shown;
use crate::serving::plan::access::{AdminAccess, AdminRole, AdminToken};

/// Reads the tokens from the contents of their files. Leaves out those that are missing or invalid, which are reported.
pub(super) fn access(world: &World, issues: &mut Vec<Issue>) -> AdminAccess {
    let written = &world.server.access;
    let mut tokens: Vec<(AdminToken, &WrittenToken)> = Vec::new();
    for one in &written.tokens {
        let Some(octets) = world.includes.secrets.get(&one.file.value) else { continue };
        let file = shown(&one.file.value.to_string_lossy());
        let token = match secrets::token(octets) {
            Ok(token) => HashedToken::new(&token),
            Err(wrong) => {
                issues.push(Issue::error(one.file.at.clone(), format!("`{file}` {wrong}")));
                continue;
            }
        };
        if let Some((_, other)) = tokens.iter().find(|(other, _)| other.token == token) {
            let what = format!("`{file}` holds the token of `{}`, too: tokens must differ", other.name);
            issues.push(Issue::error(one.file.at.clone(), what).also(other.file.at.clone(), "the other one"));
        }
        tokens.push((AdminToken { name: one.name.clone(), role: one.role, token }, one));
    }
    if let Some(at) = &written.closed
        && !written.tokens.iter().any(|token| token.role.permits(AdminRole::Read))
    {
        let issue = Issue::error(at.clone(), "reading takes a token, and no token has a role that may read");
        issues.push(
            issue.remedy(
                "e.g. `[admin.token.prometheus]` with `file = \"prometheus.token\"`, `role = \"read\"`",
            ),
        );
    }
    let tokens = tokens.into_iter().map(|(granted, _)| granted).collect();
    AdminAccess { tokens, requires_read_token: written.closed.is_some() }
}
