//! Parses steerdns.toml, the server configuration.

pub(crate) mod access;
pub mod admin;
pub mod alerts;
pub mod eviction;
pub mod fleet;
pub mod git;
pub mod https;
pub mod logs;
mod proxy_protocol;
pub(crate) mod rrl_cookies;
pub mod transfers;
pub mod udp;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use self::access::RawAdminAccess;
use self::admin::AdminConfig;
use self::alerts::RawAlertConfig;
use self::eviction::RawEvictionHook;
use self::fleet::{FleetConfig, parse_fleet};
use self::git::{GitConfig, parse_git};
use self::https::{HttpsConfig, TlsIdentityFiles, parse_https};
use self::logs::{DnstapConfig, LogConfig};
use self::proxy_protocol::parse_proxy_protocol;
use self::rrl_cookies::{CookiesSection, RrlSection};
use self::transfers::{RawTransferConfig, RawTsigKey, RawTsigSecret, parse_transfer, parse_tsig_key};
use self::udp::{UdpConfig, check_wildcard_addresses, parse_udp};
use crate::diagnostic::{Diagnostic, DiagnosticSink, SourceFile, SourceSpan};
use crate::document::{
    ConfigValue, ParseStatus, SpannedValue, TableReader, enforce_max_count, normalize_path, parse_document,
    reject_duplicates, resolve_relative_path,
};
use crate::schema;
use crate::text::networks::take_prefix_list;
use crate::text::values::{parse_listen_address, parse_peer_address, take_resolvers};
use steerdns_core::health::isolation_detector::{IsolationConfig, MAX_CANARIES};
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location::Prefix;

/// Maximum NSID length: it must fit in a 512-byte response together with the longest name.
const NSID_BYTES_MAX: usize = 64;
/// Minimum size of response buffers, regardless of `edns.size`.
const BUFFER_BYTES_MIN: u16 = 1232;

/// The validated settings of steerdns.toml. [`schema`] defines the range, default and description of each.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The UDP and TCP listen addresses; at least one, without duplicates.
    pub listen: Vec<SocketAddr>,
    /// The directory of the zone files. With `[git]` it is within the repository.
    pub zones: SpannedValue<PathBuf>,
    /// The directory for state that survives a restart.
    pub state: PathBuf,
    /// The answer to NSID, `id.server` and `hostname.bind`; 1 to 64 bytes. `None`: no answer.
    pub nsid: Option<Arc<str>>,
    pub udp: UdpConfig,
    pub tcp: TcpConfig,
    /// The networks of the load balancers that may send a PROXY protocol header on plain DNS.
    pub proxy_allow: Vec<Prefix>,
    /// The encrypted listeners, if any.
    pub https: Option<SpannedValue<HttpsConfig>>,
    /// Maximum UDP response size, in bytes. The default avoids fragmentation (RFC 9715).
    pub edns_size: u16,
    /// The networks of resolvers whose ECS options are ignored.
    pub ecs_distrust: Vec<Prefix>,
    pub geoip: GeoipConfig,
    /// Whether responses omit all optional records.
    pub minimal_responses: bool,
    pub rrl: RrlSection,
    pub cookies: CookiesSection,
    pub keys: Vec<RawTsigKey>,
    /// Transfer settings for zones without their own `[transfer]`.
    pub transfer: RawTransferConfig,
    /// The user, and optionally the group, to switch to after binding the ports.
    pub user: Option<SpannedValue<RunAsUser>>,
    /// How long the server keeps answering after a signal to stop, while `/readyz` fails.
    pub shutdown_delay: Duration,
    /// The networks that may query `_why.<service>`.
    pub explain_allow: Vec<Prefix>,
    /// Isolation detection: when the server distrusts its own probes.
    pub isolation: IsolationConfig,
    /// The resolvers for external targets; empty means the system resolvers.
    pub resolvers: Vec<SocketAddr>,
    /// The admin listener, which serves `/metrics` and `/status`, if any.
    pub admin: Option<SpannedValue<AdminConfig>>,
    /// The tokens of the admin listener.
    pub access: RawAdminAccess,
    /// The repository that provides zones, databases and geofeeds; `None` if they are local files.
    pub git: Option<SpannedValue<GitConfig>>,
    /// The Git working copy from which zones, databases and geofeeds were read, if any.
    pub working_copy: Option<PathBuf>,
    /// The secret files of the checks and inventories in clusters.toml; empty until that file is read.
    pub check_secrets: Vec<SpannedValue<PathBuf>>,
    pub reload: ReloadConfig,
    pub log: LogConfig,
    pub dnstap: Option<DnstapConfig>,
    /// Fleet membership; `None` for a standalone server.
    pub fleet: Option<SpannedValue<FleetConfig>>,
    pub alert: RawAlertConfig,
    pub evict: Vec<RawEvictionHook>,
    /// Errors that fail `check` and a reload, but not a start.
    pub reload_errors: Vec<Diagnostic>,
}

impl ServerConfig {
    /// Returns the server's name in alerts: its NSID, or `steerdns` if it has none.
    pub fn name(&self) -> Arc<str> {
        self.nsid.clone().unwrap_or_else(|| "steerdns".into())
    }

    /// Returns the certificates of the listeners, each with the name and span of its table.
    pub fn tls_identities(&self) -> impl Iterator<Item = (&'static str, &SourceSpan, &TlsIdentityFiles)> {
        let https = self
            .https
            .as_ref()
            .and_then(|https| Some(("`[https]`", &https.span, https.value.identity.as_ref()?)));
        let admin = self
            .admin
            .as_ref()
            .and_then(|admin| Some(("`[admin]`", &admin.span, admin.value.identity.as_ref()?)));
        https.into_iter().chain(admin)
    }

    /// Returns the files that hold TSIG secrets, cookie secrets, admin tokens and check secrets.
    pub fn secret_files(&self) -> impl Iterator<Item = &SpannedValue<PathBuf>> {
        let keys = self.keys.iter().filter_map(|key| match &key.secret {
            RawTsigSecret::File(path) => Some(path),
            RawTsigSecret::Inline(_) | RawTsigSecret::Invalid => None,
        });
        let cookies = if self.cookies.enabled { self.cookies.secret_file.as_ref() } else { None };
        let tokens = self.access.tokens.iter().map(|token| &token.file);
        keys.chain(cookies).chain(tokens).chain(&self.check_secrets)
    }

    /// Returns the keys that locate clients, with their values. Files have only their names, because a copy of
    /// steerdns.toml may keep them elsewhere.
    pub fn describe_location_settings(&self) -> [(&'static str, String); 4] {
        let builtin = BuiltinTable::ALL.into_iter().find(|(_, table)| *table == self.geoip.builtin);
        let [databases, geofeeds] = [&self.geoip.databases, &self.geoip.geofeeds].map(|paths| {
            let names: Vec<_> = paths.iter().filter_map(|path| path.value.file_name()).collect();
            format!("{names:?}")
        });
        let mut distrust: Vec<String> = self.ecs_distrust.iter().map(ToString::to_string).collect();
        distrust.sort();

        [
            ("geoip.builtin", builtin.map_or("", |(keyword, _)| keyword).into()),
            ("geoip.databases", databases),
            ("geoip.geofeeds", geofeeds),
            ("ecs.distrust", format!("{distrust:?}")),
        ]
    }

    /// Resolves the relative paths of the zone directory, GeoIP databases and geofeeds against
    /// `working_copy`.
    pub(crate) fn set_working_copy(&mut self, working_copy: PathBuf) {
        let databases = self.geoip.databases.iter_mut().chain(&mut self.geoip.geofeeds);
        databases.chain([&mut self.zones]).for_each(|path| path.value = working_copy.join(&path.value));
        self.working_copy = Some(working_copy);
    }

    /// Returns the settings that differ in `other` and take effect only after a restart.
    pub fn changes_requiring_restart(&self, other: &ServerConfig) -> Vec<&'static str> {
        // A new field fails to compile until it is either compared or marked as reloadable with `_`.
        let ServerConfig {
            listen,
            state,
            udp,
            tcp,
            https,
            admin,
            log,
            fleet,
            git,
            user,
            edns_size,
            zones: _,
            nsid: _,
            proxy_allow: _,
            ecs_distrust: _,
            geoip: _,
            minimal_responses: _,
            rrl: _,
            cookies: _,
            keys: _,
            transfer: _,
            shutdown_delay: _,
            explain_allow: _,
            isolation: _,
            resolvers: _,
            access: _,
            working_copy: _,
            check_secrets: _,
            reload: _,
            dnstap: _,
            alert: _,
            evict: _,
            reload_errors: _,
        } = self;

        let changed = [
            ("`listen`", *listen != other.listen),
            ("`state`", *state != other.state),
            ("`[udp]`", *udp != other.udp),
            ("`[tcp]`", *tcp != other.tcp),
            ("`[https]`", without_span(https) != without_span(&other.https)),
            ("`[admin]`", without_span(admin) != without_span(&other.admin)),
            ("`log.format`", log.format != other.log.format),
            ("`[fleet]`", without_span(fleet) != without_span(&other.fleet)),
            ("`[git]`", without_span(git) != without_span(&other.git)),
            ("`user`", without_span(user) != without_span(&other.user)),
            // Buffers are allocated at startup, so only a larger size needs a restart.
            ("`edns.size`", (*edns_size).max(BUFFER_BYTES_MIN) < other.edns_size),
        ];
        changed.into_iter().filter(|(_, changed)| *changed).map(|(key, _)| key).collect()
    }
}

fn without_span<T>(setting: &Option<SpannedValue<T>>) -> Option<&T> {
    setting.as_ref().map(|setting| &setting.value)
}

/// The system user and group that the server runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunAsUser {
    pub user: String,
    /// The group's name; `None` means the user's own group.
    pub group: Option<String>,
}

/// The `[tcp]` settings (RFC 7766).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpConfig {
    /// The idle timeout (RFC 7766 §6.2.3).
    pub idle_timeout: Duration,
    /// Maximum connections per client; at most `max_connections`.
    pub max_per_client: u32,
    /// Maximum connections in total. Each may use 148 KiB.
    pub max_connections: u32,
}

/// The `[reload]` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReloadConfig {
    /// Whether changed files are reloaded automatically.
    pub watch: bool,
    /// How long files must stay unchanged before they are reloaded.
    pub debounce: Duration,
    /// How a destructive change is handled.
    pub removal_policy: RemovalPolicy,
}

/// How to handle a configuration that removes services, most clusters or most addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RemovalPolicy {
    /// Apply the configuration, and raise an alert that lists the removals.
    #[default]
    Alert,
    /// Hold the configuration until an operator confirms it.
    Hold,
}

impl RemovalPolicy {
    pub const ALL: [(&str, RemovalPolicy); 2] =
        [("tell", RemovalPolicy::Alert), ("hold", RemovalPolicy::Hold)];
}

/// The `[geoip]` settings.
#[derive(Clone, Debug, Default)]
pub struct GeoipConfig {
    pub builtin: BuiltinTable,
    /// GeoIP databases, in order of precedence.
    pub databases: Vec<SpannedValue<PathBuf>>,
    /// Geofeeds (RFC 8805), which override the databases.
    pub geofeeds: Vec<SpannedValue<PathBuf>>,
    /// The position of `[geoip]`, or the start of the file if it has no such table.
    pub span: Option<SourceSpan>,
}

/// Parses steerdns.toml. Invalid values are reported and replaced by their defaults.
pub fn parse_server_config(source: &Arc<SourceFile>, diagnostics: &mut Vec<Diagnostic>) -> ServerConfig {
    let (server, parse_status) =
        parse_document(source, &schema::SERVER, diagnostics, |table| parse_root_table(source, table));
    match extract_state_dir(source).filter(|_| parse_status == ParseStatus::Partial) {
        Some(state) => ServerConfig { state, ..server },
        None => server,
    }
}

/// Extracts the state directory from the `state =` line, even if the rest of the file is invalid. Commands
/// need it to find a running server and the last known good configuration.
pub fn extract_state_dir(source: &SourceFile) -> Option<PathBuf> {
    let sets_state = |line: &&str| {
        let value = line.trim_start().strip_prefix("state").map(str::trim_start);
        value.is_some_and(|value| value.starts_with('='))
    };
    source.text.lines().filter(sets_state).find_map(|line| {
        let single_line =
            Arc::new(SourceFile { path: Arc::clone(&source.path), text: line.trim().to_owned() });
        let path = |mut table: TableReader<'_>| table.take("state")?.parse_path();
        Some(parse_document(&single_line, &schema::SERVER, &mut Vec::new(), path).0?.value)
    })
}

/// Parses the top level of steerdns.toml. Paths are relative to the directory of `source`, except that with
/// `[git]`, `zones` is relative to the repository root.
fn parse_root_table(source: &Arc<SourceFile>, mut table: TableReader<'_>) -> ServerConfig {
    let diagnostics = table.diagnostics();
    if let Some(value) = table.take("edition") {
        warn_about_edition_1(&value);
    }

    let resolve_local = |text: &str| resolve_relative_path(&source.path, text);
    let listen =
        table.take_required("listen").map(|value| parse_listen_addresses(&value)).unwrap_or_default();
    let has_state = table.peek("state").is_some();
    let state = table.take_string("state").map(resolve_local);
    let git = table.take_table("git", "`[git]`").map(|table| parse_git(table, &source.path, &state.value));
    // With `[git]`, these paths are relative to the root of the repository.
    let resolve_zone_path: &dyn Fn(&str) -> PathBuf =
        if git.is_some() { &|text: &str| text.into() } else { &resolve_local };
    let zones = table.take_string("zones").map(resolve_zone_path);

    let mut access = RawAdminAccess::default();
    let admin = table.take_table("admin", "`[admin]`");
    let admin = admin.and_then(|table| admin::parse_admin(table, &listen, &mut access));
    let dnstap = table.take_table("dnstap", "`[dnstap]`");
    let https = table.take_table("https", "`[https]`").and_then(parse_https);
    let fleet = table.take_table("fleet", "`[fleet]`").map(parse_fleet);

    if has_state {
        let local_zones = git.is_none().then_some(&*zones.value);
        validate_dedicated_state_dir(&state, Path::new(&*source.path), local_zones, diagnostics);
    }

    let (isolation, resolvers) = parse_health(table.take_section("health"));
    let udp = parse_udp(table.take_section("udp"));
    let proxy_allow = parse_proxy_protocol(table.take_section("proxy_protocol"), udp.engine);
    let reload_errors = check_wildcard_addresses(udp.engine, &listen);

    let server = ServerConfig {
        zones,
        state: state.value,
        nsid: table.take("nsid").and_then(|value| parse_nsid(&value)),
        udp,
        tcp: parse_tcp(table.take_section("tcp")),
        proxy_allow,
        https,
        edns_size: parse_edns_size(table.take_section("edns")),
        ecs_distrust: parse_prefix_section(table.take_section("ecs"), "distrust"),
        geoip: parse_geoip(table.take_section("geoip"), resolve_zone_path),
        explain_allow: parse_prefix_section(table.take_section("explain"), "allow"),
        isolation,
        resolvers,
        admin,
        access,
        git,
        working_copy: None,
        check_secrets: Vec::new(),
        reload: parse_reload(table.take_section("reload")),
        log: logs::parse_log(&mut table),
        dnstap: dnstap.and_then(logs::parse_dnstap),
        minimal_responses: table.take_bool("minimal_responses"),
        rrl: rrl_cookies::parse_rrl(table.take_section("rrl")),
        cookies: rrl_cookies::parse_cookies(table.take_section("cookies")),
        keys: table.take_named_entries("key", parse_tsig_key),
        transfer: parse_transfer(table.take_section("transfer")),
        user: table.take("user").and_then(|value| parse_user(&value)),
        shutdown_delay: table.take_duration("shutdown_delay"),
        fleet,
        alert: alerts::parse_alerts(table.take_section("alert")),
        evict: eviction::parse_hooks(&mut table),
        reload_errors,
        listen: listen.into_iter().map(|socket| socket.value).collect(),
    };
    table.finish();
    server
}

/// The key has no effect, but must not be an error, because backups and last-good.tar contain it.
fn warn_about_edition_1(value: &ConfigValue<'_>) {
    if value.parse_integer::<u8>() == Some(1) {
        let message = "`edition = 1` has no effect, so the current defaults apply";
        value.report(Diagnostic::warning(value.span.clone(), message).with_hint(
            "remove this line; to keep a former default, set `ttl = \"20s\"`, `answers = 8` or `distance = \
             \"great-circle\"` on a service, `ramp = \"0s\"` on a cluster, `builtin = \"countries\"` in `[geoip]`, or \
             `losses = \"tell\"` in `[reload]`",
        ));
    }
}

/// Reports a state directory that contains steerdns.toml or the zones: only the server can read it, and a
/// restore replaces its contents. `zones` is `None` if they come from a repository.
fn validate_dedicated_state_dir(
    state: &SpannedValue<PathBuf>,
    config: &Path,
    zones: Option<&Path>,
    diagnostics: &DiagnosticSink,
) {
    let is_within = |path: &Path| normalize_path(path).starts_with(normalize_path(&state.value));
    let contents = match zones {
        _ if is_within(config) => "steerdns.toml",
        Some(zones) if is_within(zones) => "the zones directory",
        _ => return,
    };
    let diagnostic =
        Diagnostic::error(state.span.clone(), format!("the `state` directory must not contain {contents}"));
    diagnostics.push(diagnostic.with_hint("use a dedicated directory, such as `state = \"state\"`"));
}

fn parse_user(value: &ConfigValue<'_>) -> Option<SpannedValue<RunAsUser>> {
    let text = value.parse_non_empty_string()?;
    let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
    if user.is_empty() || group.is_some_and(str::is_empty) {
        value.report(value.invalid_value_error("a user name with an optional group, such as `steerdns:dns`"));
        return None;
    }
    Some(value.with_span(RunAsUser { user: user.into(), group: group.map(str::to_owned) }))
}

fn parse_tcp(mut table: TableReader<'_>) -> TcpConfig {
    let idle_timeout = table.take_duration("idle");
    let (max_per_client, max_connections) = take_connection_limits(&mut table);
    table.finish();
    TcpConfig { idle_timeout, max_per_client, max_connections }
}

/// Returns `per_client` and `connections`. Reports an explicit `per_client` that exceeds `connections`.
fn take_connection_limits(table: &mut TableReader<'_>) -> (u32, u32) {
    let explicit = table.peek("per_client");
    let per_client: u32 = table.take_integer("per_client");
    let connections: u32 = table.take_integer("connections");
    if let Some(value) = explicit
        && per_client > connections
    {
        let message = format!("`per_client` ({per_client}) must not exceed `connections` ({connections})");
        table.report(
            Diagnostic::error(value.span, message)
                .with_hint("decrease `per_client` or increase `connections`"),
        );
    }
    (per_client, connections)
}

/// Warns if `settle` is set while `watch` is off.
fn parse_reload(mut table: TableReader<'_>) -> ReloadConfig {
    let diagnostics = table.diagnostics();
    let watch = table.peek("watch");
    let settle = table.peek("settle");
    let reload = ReloadConfig {
        watch: table.take_bool("watch"),
        debounce: table.take_duration("settle"),
        removal_policy: table.take_enum("losses", &RemovalPolicy::ALL),
    };
    table.finish();
    let is_watch_off = !reload.watch && watch.is_none_or(|value| value.is_bool());
    if let Some(value) = settle
        && is_watch_off
    {
        let diagnostic = Diagnostic::warning(value.key_span, "`settle` has no effect without `watch = true`");
        diagnostics.push(
            diagnostic.with_hint(
                "without `watch`, the configuration is reloaded only by SIGHUP or `steerdns reload`",
            ),
        );
    }
    reload
}

/// Returns the UDP payload size in bytes.
fn parse_edns_size(mut table: TableReader<'_>) -> u16 {
    let size = table.take_integer("size");
    table.finish();
    size
}

/// Parses a section whose only key is the prefix list `key`.
fn parse_prefix_section(mut table: TableReader<'_>, key: &'static str) -> Vec<Prefix> {
    let prefixes = take_prefix_list(&mut table, key);
    table.finish();
    prefixes
}

fn parse_geoip(mut table: TableReader<'_>, resolve_path: &dyn Fn(&str) -> PathBuf) -> GeoipConfig {
    let mut paths = |key: &'static str| {
        table.take_list(key, |element| {
            Some(element.with_span(resolve_path(element.parse_non_empty_string()?)))
        })
    };
    let databases = paths("databases");
    let geofeeds = paths("geofeeds");
    let builtin = table.take_enum("builtin", &BuiltinTable::ALL);
    let span = Some(table.span().clone());
    table.finish();
    GeoipConfig { builtin, databases, geofeeds, span }
}

/// Returns the isolation detection settings, and the resolvers for external targets.
fn parse_health(mut table: TableReader<'_>) -> (IsolationConfig, Vec<SocketAddr>) {
    let diagnostics = table.diagnostics();
    let raw_distrust = table.peek("distrust");
    let share = table.take_number("distrust");
    let elements = table.take("canaries").map(|value| value.parse_list()).unwrap_or_default();
    let hint = "for example, `\"9.9.9.9:53\"` or `\"[2620:fe::fe]:53\"`";
    let canary = |element: &ConfigValue<'_>| Some(element.with_span(parse_peer_address(element, hint)?));
    let addresses: Vec<_> = elements.iter().filter_map(canary).collect();
    enforce_max_count(addresses.len(), MAX_CANARIES, "canaries", table.span(), diagnostics);
    let canaries = reject_duplicates(addresses, diagnostics);
    if let Some(value) = raw_distrust
        && elements.is_empty()
    {
        let message = "`distrust` has no effect without `canaries`";
        let hint = "add endpoints that are always reachable, such as `canaries = [\"9.9.9.9:53\", \
             \"1.1.1.1:53\"]`";
        diagnostics.push(Diagnostic::warning(value.key_span, message).with_hint(hint));
    }
    let resolvers = take_resolvers(&mut table);
    table.finish();
    (
        IsolationConfig {
            threshold: share,
            canaries: canaries.into_iter().map(|canary| canary.value).collect(),
        },
        resolvers,
    )
}

/// Parses the nameserver identifier (RFC 5001), which must not be empty or too long.
fn parse_nsid(value: &ConfigValue<'_>) -> Option<Arc<str>> {
    let text = value.parse_non_empty_string()?;
    if text.len() > NSID_BYTES_MAX {
        value.report(value.invalid_value_error(&format!("at most {NSID_BYTES_MAX} bytes long")));
        return None;
    }
    Some(text.into())
}

/// Parses a list of socket addresses, reporting invalid ones and duplicates.
fn parse_listen_addresses(value: &ConfigValue<'_>) -> Vec<SpannedValue<SocketAddr>> {
    let elements = value.parse_list();
    let socket = |element: &ConfigValue<'_>| Some(element.with_span(parse_listen_address(element)?));
    let sockets = elements.iter().filter_map(socket).collect();
    reject_duplicates(sockets, value.diagnostics())
}

#[cfg(test)]
mod tests {
    use self::logs::{DnstapEndpoint, LogFormat, LogLevel, QueryLogConfig};
    use super::udp::UdpEngine;
    use super::*;

    fn parse_valid_config(text: &str) -> ServerConfig {
        let mut diagnostics = Vec::new();
        let source = Arc::new(SourceFile { path: "/etc/steerdns/steerdns.toml".into(), text: text.into() });
        let server = parse_server_config(&source, &mut diagnostics);
        assert!(diagnostics.is_empty(), "{diagnostics:?}");
        server
    }

    #[test]
    fn only_listen_is_required() {
        let server = parse_valid_config("listen = [\"[::1]:0\"]");
        assert_eq!(server.listen, ["[::1]:0".parse().unwrap()]);
        assert_eq!(server.zones.value, PathBuf::from("/etc/steerdns/zones"));
        assert_eq!(server.state, PathBuf::from("/etc/steerdns/state"));
        assert_eq!(server.udp, UdpConfig { threads: 0, engine: UdpEngine::Auto, xdp: None });
        assert_eq!(
            server.tcp,
            TcpConfig { idle_timeout: Duration::from_secs(10), max_per_client: 32, max_connections: 1024 }
        );
        assert_eq!((server.edns_size, server.admin.is_none()), (1232, true));
        assert_eq!((server.log, server.dnstap), (LogConfig::default(), None));
        assert_eq!(format!("{:?}", server.explain_allow), "[127.0.0.0/8, ::1/128]");
        assert_eq!(
            server.reload,
            ReloadConfig {
                watch: false,
                debounce: Duration::from_secs(2),
                removal_policy: RemovalPolicy::Hold
            }
        );
    }

    #[test]
    fn parses_all_keys() {
        let server = parse_valid_config(
            "listen = [\"127.0.0.1:53\"]\nzones = \"/srv/zones\"\nnsid = \"sin\"\n\
             log = { level = \"debug\", format = \"json\", queries = { sample = 0.5, per_second = 7, addresses = \"whole\" } }\n\
             dnstap = { socket = \"dnstap.sock\", sample = 0.01 }\n\
             udp = { threads = 4, engine = \"portable\" }\n\
             tcp = { idle = \"30s\", per_client = 2, connections = 10 }\nedns = { size = 1024 }\n\
             ecs = { distrust = [\"198.51.100.0/24\", \"2001:db8:53::/48\"] }\n\
             geoip = { databases = [\"a.mmdb\"], geofeeds = [\"b.csv\"] }\n\
             explain = { allow = [\"192.0.2.0/24\"] }\n\
             reload = { watch = true, settle = \"30s\", losses = \"hold\" }\n\
             admin = { listen = \"127.0.0.1:9353\", names = [\"Sin-ns1.example.com.\"] }",
        );
        assert_eq!(server.zones.value, PathBuf::from("/srv/zones"));
        assert_eq!(server.nsid.as_deref(), Some("sin"));
        assert_eq!(server.udp, UdpConfig { threads: 4, engine: UdpEngine::Mmsg, xdp: None });
        assert_eq!(
            server.tcp,
            TcpConfig { idle_timeout: Duration::from_secs(30), max_per_client: 2, max_connections: 10 }
        );
        assert_eq!(server.edns_size, 1024);
        assert_eq!(format!("{:?}", server.ecs_distrust), "[198.51.100.0/24, 2001:db8:53::/48]");
        let queries = Some(QueryLogConfig { sample: 0.5, per_second: 7, full_addresses: true });
        assert_eq!(server.log, LogConfig { level: LogLevel::Debug, format: LogFormat::Json, queries });
        let reader = DnstapEndpoint::Unix("/etc/steerdns/dnstap.sock".into());
        assert_eq!(server.dnstap, Some(DnstapConfig { endpoint: reader, sample: 0.01 }));
        assert_eq!(server.geoip.databases[0].value, PathBuf::from("/etc/steerdns/a.mmdb"));
        assert_eq!(server.geoip.geofeeds[0].value, PathBuf::from("/etc/steerdns/b.csv"));
        assert_eq!(format!("{:?}", server.explain_allow), "[192.0.2.0/24]");
        let reload = ReloadConfig {
            watch: true,
            debounce: Duration::from_secs(30),
            removal_policy: RemovalPolicy::Hold,
        };
        assert_eq!(server.reload, reload);
        let names = vec!["sin-ns1.example.com".to_owned()];
        assert_eq!(
            server.admin.map(|admin| admin.value),
            Some(AdminConfig {
                listen: "127.0.0.1:9353".parse().unwrap(),
                allowed_hosts: names,
                identity: None
            })
        );
    }
}
