//! Resolves TSIG keys, DNS cookie secrets, and the secondaries of each zone.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::parsed_config::{ParsedConfig, RawZone};
use crate::diagnostic::Diagnostic;
use crate::document::SpannedValue;
use crate::read::secrets;
use crate::server::transfers::{RawTransferConfig, RawTsigKey, RawTsigSecret};
use crate::text::wording::{closest_match, format_value};
use crate::zone_config::ExportMode;
use steerdns_core::authority::plan::zones::{NotifyTarget, SecondariesConfig, TransferGrant};
use steerdns_core::base::text::format_list;
use steerdns_core::dns::wire::cookie::COOKIE_SECRET_LEN;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::wire::tsig::{TsigAlgorithm, TsigKey};

/// Returns the TSIG keys in file order. A key whose secret cannot be read is reported and gets an empty
/// secret.
pub(super) fn resolve_tsig_keys(
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<Arc<TsigKey>> {
    let mut first: HashMap<&Name, &SpannedValue<Name>> = HashMap::new();
    for RawTsigKey { name, .. } in &config.server.keys {
        if let Some(other) = first.insert(&name.value, name) {
            let diagnostic =
                Diagnostic::error(name.span.clone(), format!("duplicate TSIG key `{}`", name.value));
            diagnostics.push(diagnostic.with_related(other.span.clone(), "also defined here"));
        }
    }
    let key = |raw: &RawTsigKey| {
        let (algorithm, secret) = match &raw.secret {
            RawTsigSecret::Inline(bytes) => (raw.algorithm, bytes.clone()),
            RawTsigSecret::Invalid => (raw.algorithm, Vec::new()),
            RawTsigSecret::File(path) => {
                parse_secret_file(raw, path, config, diagnostics).unwrap_or((raw.algorithm, Vec::new()))
            }
        };
        Arc::new(TsigKey::new(raw.name.value.clone(), algorithm, &secret))
    };
    config.server.keys.iter().map(key).collect()
}

/// Adds a note if the file's key name or algorithm differs from steerdns.toml, because the other server
/// usually reads the same file and would reject every signature.
fn parse_secret_file(
    raw: &RawTsigKey,
    path: &SpannedValue<PathBuf>,
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<(TsigAlgorithm, Vec<u8>)> {
    let file = format_value(&path.value.to_string_lossy());
    let key_name = &raw.name.value;
    let parsed = config.includes.parse_secret(
        path,
        |bytes| secrets::parse_tsig_key_file(bytes, key_name),
        diagnostics,
    )?;

    if let Some(name) = parsed.name.filter(|name| name != key_name) {
        let note = Diagnostic::note(
            raw.name.span.clone(),
            format!("TSIG key `{key_name}` is named `{name}` in `{file}`"),
        );
        diagnostics.push(note.with_hint("use the same key name on both servers"));
    }

    let Some(file_algorithm) = parsed.algorithm else { return Some((raw.algorithm, parsed.secret)) };
    let known = TsigAlgorithm::ALL
        .into_iter()
        .find(|(algorithm_name, _)| *algorithm_name == file_algorithm.trim_end_matches('.'));
    let hint = match known {
        Some((_, algorithm)) if raw.algorithm_span.is_none() || algorithm == raw.algorithm => {
            return Some((algorithm, parsed.secret));
        }
        Some(_) => "remove `algorithm` to use the algorithm from the file".into(),
        None => {
            format!(
                "generate a new key that uses {}",
                format_list(&TsigAlgorithm::ALL.map(|(algorithm_name, _)| algorithm_name), "or")
            )
        }
    };

    // In a corrupt file, the token after `algorithm` may be the secret.
    let file_algorithm = if file_algorithm.starts_with("hmac-") {
        format!("`{}`", format_value(&file_algorithm))
    } else {
        "another algorithm".into()
    };
    let (used, _) = TsigAlgorithm::ALL.into_iter().find(|(_, algorithm)| *algorithm == raw.algorithm)?;
    let span = raw.algorithm_span.clone().unwrap_or_else(|| path.span.clone());
    diagnostics.push(
        Diagnostic::note(
            span,
            format!("`{file}` specifies {file_algorithm}, but this key is configured to use `{used}`"),
        )
        .with_hint(hint),
    );
    Some((raw.algorithm, parsed.secret))
}

/// Returns the DNS cookie secrets. The list is empty if cookies are disabled, or if `secret_file` is unset,
/// missing or invalid.
pub(super) fn resolve_cookie_secrets(
    config: &ParsedConfig,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<[u8; COOKIE_SECRET_LEN]> {
    let path = if config.server.cookies.enabled { config.server.cookies.secret_file.as_ref() } else { None };
    path.and_then(|path| config.includes.parse_secret(path, secrets::parse_cookie_secrets, diagnostics))
        .unwrap_or_default()
}

/// Returns a zone's secondaries, from its own `[transfer]` section or else from steerdns.toml.
pub(super) fn resolve_zone_secondaries(
    config: &ParsedConfig,
    zone: &RawZone,
    keys: &[Arc<TsigKey>],
    diagnostics: &mut Vec<Diagnostic>,
) -> SecondariesConfig {
    let mut secondaries = match &zone.steering.transfer {
        Some(transfer) => resolve_transfer(transfer, keys, diagnostics),
        None => resolve_transfer(&config.server.transfer, keys, &mut Vec::new()), // Reported by `check_server_transfer`.
    };
    let Some(export) = zone.steering.export.as_ref().filter(|export| export.value == ExportMode::Health)
    else {
        return secondaries;
    };

    if secondaries.grants.is_empty() {
        let diagnostic = Diagnostic::warning(
            export.span.clone(),
            "`export` has no effect because no client is allowed to transfer this zone",
        );
        diagnostics.push(diagnostic.with_hint(
            "add the secondaries to `allow` in the `[transfer]` section of this file or of \
             steerdns.toml",
        ));
        return secondaries;
    }

    secondaries.follows_health = true;
    secondaries
}

/// Reports TSIG key names that are not in `keys`, and a `notify` list without an `allow` list.
pub(super) fn check_server_transfer(
    config: &ParsedConfig,
    keys: &[Arc<TsigKey>],
    diagnostics: &mut Vec<Diagnostic>,
) {
    resolve_transfer(&config.server.transfer, keys, diagnostics);
}

fn resolve_transfer(
    raw: &RawTransferConfig,
    keys: &[Arc<TsigKey>],
    diagnostics: &mut Vec<Diagnostic>,
) -> SecondariesConfig {
    let mut secondaries = SecondariesConfig { strict_tls: raw.strict_tls, ..SecondariesConfig::default() };
    for grant in &raw.allow {
        let key =
            grant.key.as_ref().map(|key| find_tsig_key(key, keys, diagnostics).map(|key| key.name.clone()));
        // Drop a grant whose key is unknown. Without a key, it would allow unsigned requests.
        if key != Some(None) {
            secondaries.grants.push(TransferGrant { from: grant.from, key: key.flatten() });
        }
    }
    if let Some(span) = raw.notify_span.as_ref()
        && raw.allow.is_empty()
        && !raw.notify.is_empty()
    {
        let diagnostic = Diagnostic::warning(
            span.clone(),
            "`notify` has no effect because no client is allowed to transfer this zone",
        );
        diagnostics.push(diagnostic.with_hint("add the secondaries to `allow` as well"));
    }
    for target in &raw.notify {
        let key = target.key.as_ref().and_then(|key| find_tsig_key(key, keys, diagnostics));
        secondaries.notify.push(NotifyTarget { address: target.address, key });
    }
    secondaries
}

/// Reports an unknown name.
pub(super) fn find_tsig_key(
    name: &SpannedValue<Name>,
    keys: &[Arc<TsigKey>],
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<Arc<TsigKey>> {
    let key = keys.iter().find(|key| key.name == name.value);
    if key.is_none() {
        let display_name = |name: &Name| name.to_string().trim_end_matches('.').to_owned();
        let key_names: Vec<String> = keys.iter().map(|key| display_name(&key.name)).collect();
        let diagnostic =
            Diagnostic::error(name.span.clone(), format!("unknown TSIG key `{}`", display_name(&name.value)));
        let suggestion = closest_match(&display_name(&name.value), key_names.iter().map(String::as_str));
        diagnostics.push(diagnostic.with_hint(match suggestion {
            Some(suggestion) => format!("did you mean `{suggestion}`?"),
            None if key_names.is_empty() => {
                "define the key in a `[key.\"…\"]` section of steerdns.toml".into()
            }
            None => format!("valid values: {}", format_list(&key_names, "and")),
        }));
    }
    key.cloned()
}
