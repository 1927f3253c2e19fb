//! Resolves the tokens and roles of the admin listener.

use super::parsed_config::ParsedConfig;
use crate::diagnostic::Diagnostic;
use crate::read::secrets;
use crate::server::access::RawAdminToken;
use crate::text::wording::format_value;
use steerdns_core::authority::plan::access::{AdminAccess, AdminRole, AdminToken};
use steerdns_core::dns::wire::digest::HashedToken;

/// Missing or invalid tokens are reported and skipped.
pub(super) fn resolve_admin_access(config: &ParsedConfig, diagnostics: &mut Vec<Diagnostic>) -> AdminAccess {
    let raw = &config.server.access;
    let mut tokens: Vec<(AdminToken, &RawAdminToken)> = Vec::new();
    for entry in &raw.tokens {
        let token = config.includes.parse_secret(&entry.file, secrets::parse_admin_token, diagnostics);
        let Some(token) = token.map(|token| HashedToken::new(&token)) else { continue };
        let file = format_value(&entry.file.value.to_string_lossy());

        if let Some((_, other)) = tokens.iter().find(|(other, _)| other.token == token) {
            let message =
                format!("`{file}` contains the same token as `{}`; each token must be unique", other.name);
            diagnostics.push(
                Diagnostic::error(entry.file.span.clone(), message)
                    .with_related(other.file.span.clone(), "first used here"),
            );
        }
        tokens.push((AdminToken { name: entry.name.clone(), role: entry.role, token }, entry));
    }

    if let Some(span) = &raw.read_auth_span
        && !raw.tokens.iter().any(|token| token.role.permits(AdminRole::Read))
    {
        let diagnostic = Diagnostic::error(
            span.clone(),
            "read access requires a token, but no token has the `read` or `operate` role",
        );
        diagnostics.push(diagnostic.with_hint(
            "add a token, such as `[admin.token.prometheus]` with `file = \"prometheus.token\"` and `role \
             = \"read\"`",
        ));
    }

    let tokens = tokens.into_iter().map(|(granted, _)| granted).collect();
    AdminAccess { tokens, read_policy: raw.read_policy }
}
