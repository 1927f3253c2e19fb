//! Imports the zones of one view of a named.conf, for BIND 9 and the PowerDNS bind backend.

mod journal;
mod named_conf;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) use self::journal::apply_journal;
use self::named_conf::BindStatement;
use super::format_truncated_list;
use super::ledger::LedgerRules;
use super::loader::ImportFileLoader;
use super::unsupported_settings::{self, UnsupportedSettings};
use steerdns_config::diagnostic::{Diagnostic, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{MAX_NESTING_DEPTH, SourceValue};
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

const DYNAMIC_UPDATE_HINT: &str = "in this zone, steerdns accepts dynamic updates only for ACME challenges; to change \
             other records, edit the zone file or move the records to a dynamic zone (see \
             docs/dynamic-updates.md)";
const SIGNED_ZONE_HINT: &str = "the zone is imported unsigned; before you change the delegation, follow the \
             migration steps for signed zones in docs/dnssec.md";
/// Zone, view and `options` settings that are not imported, each with a hint.
const UNSUPPORTED_SETTINGS: [(&str, &str); 9] = [
    ("primaries", unsupported_settings::SECONDARY_HINT),
    ("masters", unsupported_settings::SECONDARY_HINT),
    ("allow-transfer", unsupported_settings::TRANSFERS_HINT),
    ("also-notify", unsupported_settings::TRANSFERS_HINT),
    ("allow-update", DYNAMIC_UPDATE_HINT),
    ("update-policy", DYNAMIC_UPDATE_HINT),
    ("dnssec-policy", SIGNED_ZONE_HINT),
    ("auto-dnssec", SIGNED_ZONE_HINT),
    ("allow-query", unsupported_settings::QUERY_ACL_HINT),
];
/// Settings that turn on something that steerdns does not do by default, so they need no warning if they are
/// `no`.
const OPTIONAL_FEATURES: [&str; 7] = [
    "recursion",
    "notify",
    "auth-nxdomain",
    "inline-signing",
    "allow-new-zones",
    "dnssec-enable",
    "ixfr-from-differences",
];
/// The statements of named.conf that need no equivalent.
const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "/options/listen-on* /options/port /options/pid-file /options/lock-file /options/tcp-* \
             /options/interface-interval /options/reuseport /options/session-key*",
            "listen addresses and process settings",
        ),
        (
            "/logging /controls /statistics-channels /options/*statistics* /options/dump-file /options/querylog \
             /options/secroots-file /options/recursing-file */zone-statistics",
            "logging and administration settings",
        ),
        (
            "*/masterfile-format */masterfile-style */max-journal-size */check-names */check-integrity",
            "zone storage settings",
        ),
        (
            "*/forward */forwarders */dnssec-validation */allow-recursion* */allow-query-cache* */max-cache-* \
             */max-ncache-ttl */query-source* */trust-anchors */managed-keys* */trusted-keys */bindkeys-file",
            "resolver settings",
        ),
        // The settings that refer to a list are reported.
        ("/acl", "named address lists"),
    ],
    unset_values: &[],
};
/// Zone types for which a server is authoritative. `native` exists only in PowerDNS.
const AUTHORITATIVE_ZONE_TYPES: [&str; 5] = ["primary", "master", "secondary", "slave", "native"];
/// Zone types for which a server is not authoritative.
const RESOLVER_ZONE_TYPES: [&str; 7] =
    ["hint", "forward", "stub", "static-stub", "mirror", "redirect", "delegation-only"];

/// A zone declared in a named.conf.
pub(super) struct BindZone {
    pub(super) origin: Name,
    /// The zone's master file.
    pub(super) zone_file: Arc<SourceFile>,
    /// The path of the journal, which holds changes not yet written to the zone file.
    pub(super) journal: PathBuf,
}

/// Returns whether `line` starts a statement that occurs only in a named.conf.
pub(super) fn is_named_conf_line(line: &str) -> bool {
    let (keyword, rest) = line.split_at(line.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(line.len()));
    let rest = rest.trim_start();
    match keyword {
        "zone" | "view" => {
            rest.starts_with(['"', '\'']) || rest.split_once('{').is_some_and(|(name, _)| !name.contains('"'))
        }
        "include" => rest.starts_with('"'),
        "options" => rest.is_empty() || rest.starts_with('{'),
        _ => false,
    }
}

/// Returns the base directory for the relative paths in a named.conf, and its zones.
///
/// If there are views, returns the zones of `view`, or by default those of the view that matches all clients.
pub(super) fn load_zones(
    source: &Arc<SourceFile>,
    view: Option<&str>,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> (PathBuf, Vec<BindZone>) {
    let (statements, directory) = named_conf::parse_named_conf(source, loader, diagnostics);
    let file_start = SourceSpan { source: source.clone(), range: 0..0 };
    let table = named_conf::build_ledger_table(&statements, &file_start);
    table.get("options").into_iter().for_each(SourceValue::recognize_table);
    loader.ledger.track(&table, &LEDGER_RULES);

    let view = select_view(&statements, view, diagnostics);
    let options = statements.iter().find(|statement| statement.has_keyword("options"));
    [view, options].into_iter().flatten().for_each(consume_disabled_features);

    let mut zones = Vec::new();
    let mut settings = UnsupportedSettings::default();
    for declaration in statements
        .iter()
        .chain(view.iter().flat_map(|view| &view.block))
        .filter(|statement| statement.has_keyword("zone"))
    {
        let zone = resolve_in_view(declaration, &statements).unwrap_or(declaration);
        match load_zone(zone, &directory, loader) {
            Ok(bind_zone) => {
                consume_disabled_features(zone);
                for (key, hint) in UNSUPPORTED_SETTINGS {
                    // The innermost setting replaces the others.
                    let scopes = [Some(zone), view, options].into_iter().flatten();
                    let found: Vec<&BindStatement> =
                        scopes.filter_map(|scope| scope.find_child(key)).collect();
                    found.iter().copied().for_each(BindStatement::consume);
                    let setting = found.first();
                    if let Some(setting) = setting.filter(|setting| !is_redundant_setting(setting)) {
                        settings.record_setting(key, hint, &bind_zone.origin, &setting.span);
                    }
                }
                zones.push(bind_zone);
            }
            Err(reason) => {
                let message =
                    format!("zone `{}` is not imported: {reason}", format_value(declaration.arg(1)));
                declaration.consume();
                diagnostics.push(Diagnostic::warning(declaration.span.clone(), message).omitting(1));
            }
        }
    }

    settings.report(diagnostics);
    (directory, zones)
}

/// Marks the settings that turn off a feature that is also off in steerdns, such as `recursion no`, as
/// imported.
fn consume_disabled_features(scope: &BindStatement) {
    let settings = OPTIONAL_FEATURES.iter().filter_map(|keyword| scope.find_child(keyword));
    settings
        .filter(|setting| matches!(setting.arg(1), "no" | "false" | "0"))
        .for_each(BindStatement::consume);
}

/// Returns whether `setting` is what steerdns does anyway: an `allow-query` of only `any`, or another setting
/// that is `none` or `off`, or whose list allows nothing.
fn is_redundant_setting(setting: &BindStatement) -> bool {
    let has_only = |keyword: &str| setting.block.iter().all(|element| element.has_keyword(keyword));
    if setting.has_keyword("allow-query") {
        return !setting.block.is_empty() && has_only("any");
    }
    match setting.block[..] {
        [] => matches!(setting.arg(1), "" | "none" | "off"),
        _ => has_only("none"),
    }
}

/// Returns the zone that the `in-view` option of `zone` refers to. `statements` is the top level of the
/// named.conf.
fn resolve_in_view<'s>(zone: &BindStatement, statements: &'s [BindStatement]) -> Option<&'s BindStatement> {
    let name = zone.read_child("in-view")?;
    let view = statements.iter().find(|view| view.has_keyword("view") && view.arg(1) == name)?;
    let normalized_name = |zone: &BindStatement| zone.arg(1).trim_end_matches('.').to_ascii_lowercase();
    view.block.iter().find(|statement| {
        statement.has_keyword("zone") && normalized_name(statement) == normalized_name(zone)
    })
}

/// The error is the reason the zone is skipped.
fn load_zone(
    zone: &BindStatement,
    directory: &Path,
    loader: &ImportFileLoader<'_>,
) -> Result<BindZone, String> {
    let origin = Name::parse(zone.arg(1), Some(&Name::root())).map_err(|reason| reason.to_string())?;
    if let Some(kind) = zone.read_child("type").map(str::to_ascii_lowercase) {
        if RESOLVER_ZONE_TYPES.contains(&kind.as_str()) {
            return Err(format!("type `{kind}` is used only by resolvers"));
        }
        if !AUTHORITATIVE_ZONE_TYPES.contains(&kind.as_str()) {
            return Err(format!("unknown type `{}`", format_value(&kind)));
        }
    }
    if !["", "in"].contains(&&*zone.arg(2).to_ascii_lowercase()) {
        return Err(format!("unsupported class `{}`", format_value(zone.arg(2))));
    }
    let path = |key: &str| Some(directory.join(zone.read_child(key)?));
    let text = loader.read_text(&path("file").ok_or("`file` is not set")?)?;
    let journal = path("journal").unwrap_or_else(|| format!("{}.jnl", text.path).into());
    Ok(BindZone { origin, zone_file: text, journal })
}

/// Selects the view to import: `requested`, otherwise the first that matches all clients, otherwise the last.
///
/// Warns about each other view. Its zones are meant for some clients only, and steerdns would serve them to
/// all.
fn select_view<'s>(
    statements: &'s [BindStatement],
    requested: Option<&str>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<&'s BindStatement> {
    let views: Vec<&BindStatement> =
        statements.iter().filter(|statement| statement.has_keyword("view")).collect();
    let is_public = |view: &&&BindStatement| {
        let lists =
            ["match-clients", "match-destinations"].into_iter().filter_map(|key| view.find_child(key));
        let is_recursive =
            view.find_child("match-recursive-only").is_some_and(|setting| setting.arg(1) == "yes");
        let is_internet = ["", "in"].contains(&&*view.arg(2).to_ascii_lowercase());
        is_internet
            && !is_recursive
            && lists.into_iter().all(|list| matches_all_clients(&list.block, statements, &mut 0))
    };

    let last = views.last()?;
    let view = match (requested, views.iter().find(is_public)) {
        (Some(requested), _) => {
            let view = views.iter().find(|view| view.arg(1) == requested);
            if view.is_none() {
                let available = format_truncated_list(views.iter().map(|view| view.arg(1)));
                diagnostics.push(
                    Diagnostic::global_error(format!("unknown view `{}`", format_value(requested)))
                        .with_hint(format!("available views: {available}")),
                );
            }
            view?
        }
        (None, Some(public)) => public,
        (None, None) => {
            let message = format!(
                "no view matches all clients; importing the last view, `{}`",
                format_value(last.arg(1))
            );
            diagnostics.push(
                Diagnostic::warning(last.span.clone(), message)
                    .with_hint("steerdns serves this view to all clients; use `--view` to select another"),
            );
            last
        }
    };

    for other in views.iter().filter(|other| !std::ptr::eq(**other, *view)) {
        let zones: Vec<&str> = other
            .block
            .iter()
            .filter(|statement| statement.has_keyword("zone"))
            .map(|zone| zone.arg(1))
            .collect();
        if !zones.is_empty() {
            let name = format_value(other.arg(1));
            let imported = format_value(view.arg(1));
            let message = format!(
                "view `{name}`, which defines {}, is not imported; all clients get view `{imported}`",
                format_truncated_list(zones)
            );
            let hint = format!(
                "import this view into another directory with `--view {name}`, or add steering rules \
             for the clients that match the view"
            );
            other.consume();
            diagnostics.push(Diagnostic::warning(other.span.clone(), message).with_hint(hint).omitting(1));
        }
    }

    // The warning about another view already says that all clients get this one.
    let is_only_view =
        views.iter().all(|other| std::ptr::eq(*other, *view) || other.find_child("zone").is_none());
    if is_only_view && is_public(&view) {
        warn_excluded_addresses(view, statements, diagnostics);
    }
    for key in ["match-clients", "match-destinations", "match-recursive-only"] {
        view.find_child(key).into_iter().for_each(BindStatement::consume);
    }
    Some(view)
}

/// Returns whether a named.conf address match list matches every client that it does not explicitly exclude.
///
/// `acls_followed` counts the named ACLs visited so far, because ACLs can refer to each other.
fn matches_all_clients(
    list: &[BindStatement],
    statements: &[BindStatement],
    acls_followed: &mut usize,
) -> bool {
    // The first element that matches decides, so `!{ !10/8; any; }; any;` matches only 10/8.
    for element in list {
        let text = element.args.concat();
        let token = text.trim_start_matches('!');
        let acl = statements
            .iter()
            .find(|acl| acl.has_keyword("acl") && acl.arg(1) == token)
            .filter(|_| *acls_followed < MAX_NESTING_DEPTH);
        *acls_followed += usize::from(acl.is_some());
        if matches!(token, "any" | "0.0.0.0/0" | "0/0")
            || token.is_empty() && matches_all_clients(&element.block, statements, acls_followed)
            || acl.is_some_and(|acl| matches_all_clients(&acl.block, statements, acls_followed))
        {
            return !text.starts_with('!');
        }
    }
    false
}

/// Warns about each address match list that keeps some queries out of `view`, because steerdns answers them.
fn warn_excluded_addresses(
    view: &BindStatement,
    statements: &[BindStatement],
    diagnostics: &mut Vec<Diagnostic>,
) {
    for key in ["match-clients", "match-destinations"] {
        let Some(list) = view.find_child(key) else { continue };
        if has_exclusions(&list.block, statements, &mut 0) {
            let message =
                format!("the exclusions in `{key}` of view `{}` are not imported", format_value(view.arg(1)));
            let hint =
                "steerdns serves this view to all clients; to block the excluded queries, use a firewall";
            diagnostics.push(Diagnostic::warning(list.span.clone(), message).with_hint(hint).omitting(1));
        }
    }
}

/// Returns whether a named.conf address match list rejects some addresses with `!`, directly or through a
/// nested list or a named ACL.
///
/// `acls_followed` counts the named ACLs visited so far, because ACLs can refer to each other.
fn has_exclusions(list: &[BindStatement], statements: &[BindStatement], acls_followed: &mut usize) -> bool {
    let mut has_nested_exclusions = false;
    for element in list {
        let text = element.args.concat();
        if text.starts_with('!') && text != "!none" {
            return true;
        }
        // This also matches the addresses that an earlier nested list rejected.
        if text == "any" {
            return false;
        }
        let acl = statements
            .iter()
            .find(|acl| acl.has_keyword("acl") && acl.arg(1) == text)
            .filter(|_| *acls_followed < MAX_NESTING_DEPTH);
        *acls_followed += usize::from(acl.is_some());
        has_nested_exclusions |= has_exclusions(&acl.unwrap_or(element).block, statements, acls_followed);
    }
    has_nested_exclusions
}
