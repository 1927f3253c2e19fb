//! steerdns.toml: the server itself.

pub mod access;
pub mod admin;
pub mod alerts;
pub mod fleet;
pub mod git;
pub mod https;
pub mod limits;
pub mod logs;
pub mod transfers;
pub mod udp;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use self::access::WrittenAccess;
use self::admin::Admin;
use self::alerts::WrittenAlerts;
use self::fleet::{Fleet, fleet};
use self::git::{Git, git};
use self::https::{Https, Identity, https};
use self::limits::{Cookies, Rrl};
use self::logs::{Dnstap, Log};
use self::transfers::{WrittenKey, WrittenSecret, WrittenTransfer, key, transfer};
use self::udp::{Udp, udp};
use crate::files::document::{
    Table, Value, Wholeness, Written, absolute, at_most, beside, each_once, read as read_document,
};
use crate::files::issue::{Issue, Source};
use crate::files::keys;
use crate::files::text::networks::prefixes;
use crate::files::text::values::{listener, peer};
use crate::health::isolation_detector::{IsolationConfig, MAX_CANARIES};
use crate::places::geo::embedded::BuiltinTable;
use crate::places::geo::location::Prefix;

/// The most octets of an NSID: it goes into answers of 512 octets beside the longest name.
const NSID_OCTETS_MAX: usize = 64;
/// Buffers for answers hold at least so many octets, whatever `edns.size` is.
const BUFFER_OCTETS_MIN: u16 = 1232;

/// The settings of steerdns.toml, checked; [`keys`] has the range, default and description of each.
#[derive(Clone, Debug)]
pub struct ServerFile {
    /// Where queries are answered, over UDP and TCP; at least one, none twice.
    pub listen: Vec<SocketAddr>,
    /// The directory of the zone files. With `[git]` it is within the repository.
    pub zones: Written<PathBuf>,
    /// The directory of what survives a restart.
    pub state: PathBuf,
    /// The answer to NSID, `id.server` and `hostname.bind`; 1 to 64 octets. `None`: no answer.
    pub nsid: Option<Arc<str>>,
    /// Answering over UDP.
    pub udp: Udp,
    /// Answering over TCP.
    pub tcp: Tcp,
    /// Encrypted listeners; `None`: there are none.
    pub https: Option<Written<Https>>,
    /// The largest UDP answer, in octets. The default passes everywhere without fragments (RFC 9715).
    pub edns_size: u16,
    /// The networks of resolvers whose client subnets are ignored.
    pub ecs_distrust: Vec<Prefix>,
    /// GeoIP databases and geofeeds.
    pub geoip: Geoip,
    /// Whether answers leave out all records that a client can do without.
    pub minimal_responses: bool,
    /// Response rate limiting.
    pub rrl: Rrl,
    /// DNS cookies.
    pub cookies: Cookies,
    /// The TSIG keys.
    pub keys: Vec<WrittenKey>,
    /// The secondaries of zones that have no `[transfer]` of their own.
    pub transfer: WrittenTransfer,
    /// The user that the program becomes once its ports are open, and the group where it is not that user's own.
    pub user: Option<Written<User>>,
    /// The networks that may query `_why.<service>`.
    pub explain_allow: Vec<Prefix>,
    /// When the server distrusts its own probes.
    pub distrust: IsolationConfig,
    /// The resolvers that find the addresses of clusters that are reached by name; empty: those of the system.
    pub resolvers: Vec<SocketAddr>,
    /// The admin listener, with `/metrics` and `/status`; `None`: there is none.
    pub admin: Option<Admin>,
    /// The tokens of the admin listener.
    pub access: WrittenAccess,
    /// The repository that zones, databases and geofeeds come from; `None`: they are files of this machine.
    pub git: Option<Written<Git>>,
    /// The working copy from which zones, databases and geofeeds were read; `None`: they come from no repository.
    pub tree: Option<PathBuf>,
    /// The files of secrets that the checks in clusters.toml name; empty until that file is read.
    pub check_secrets: Vec<Written<PathBuf>>,
    /// Whether changed files are reloaded without a command.
    pub reload: Reload,
    /// The log.
    pub log: Log,
    /// The reader of dnstap; `None`: there is none.
    pub dnstap: Option<Dnstap>,
    /// The other nameservers of the same zones; `None`: this one is alone.
    pub fleet: Option<Written<Fleet>>,
    /// Alerts: when they are sent, and to whom.
    pub alert: WrittenAlerts,
}

impl ServerFile {
    /// The name of this server in alerts: its NSID, where it has one.
    pub fn name(&self) -> Arc<str> {
        self.nsid.clone().unwrap_or_else(|| "steerdns".into())
    }

    /// The files of the certificate of `[https]`; `None`: there is none.
    pub fn identity(&self) -> Option<&Identity> {
        self.https.as_ref()?.value.identity.as_ref()
    }

    /// The files of TSIG secrets, of cookie secrets, of tokens, and of the secrets of checks.
    pub fn secret_files(&self) -> impl Iterator<Item = &Written<PathBuf>> {
        let keys = self.keys.iter().filter_map(|key| match &key.secret {
            WrittenSecret::File(path) => Some(path),
            WrittenSecret::Here(_) | WrittenSecret::Unread => None,
        });
        let cookies = self.cookies.secret_file.as_ref().filter(|_| self.cookies.enabled);
        let tokens = self.access.tokens.iter().map(|token| &token.file);
        keys.chain(cookies).chain(tokens).chain(&self.check_secrets)
    }

    /// Makes the paths of zones, databases and geofeeds relative to a working copy of the repository; absolute paths stay.
    pub(super) fn within(&mut self, tree: PathBuf) {
        let databases = self.geoip.databases.iter_mut().chain(&mut self.geoip.geofeeds);
        databases.chain([&mut self.zones]).for_each(|path| path.value = tree.join(&path.value));
        self.tree = Some(tree);
    }

    /// The keys that take effect only at a restart and whose values differ from `other`'s.
    pub fn changed_for_restart(&self, other: &ServerFile) -> Vec<&'static str> {
        let changed = [
            ("`listen`", self.listen != other.listen),
            ("`state`", self.state != other.state),
            ("`[udp]`", self.udp != other.udp),
            ("`[tcp]`", self.tcp != other.tcp),
            (
                "`[https]`",
                self.https.as_ref().map(|https| &https.value)
                    != other.https.as_ref().map(|https| &https.value),
            ),
            ("`[admin]`", self.admin != other.admin),
            ("`log.format`", self.log.format != other.log.format),
            (
                "`[fleet]`",
                self.fleet.as_ref().map(|fleet| &fleet.value)
                    != other.fleet.as_ref().map(|fleet| &fleet.value),
            ),
            ("`[git]`", self.git.as_ref().map(|git| &git.value) != other.git.as_ref().map(|git| &git.value)),
            (
                "`user`",
                self.user.as_ref().map(|user| &user.value) != other.user.as_ref().map(|user| &user.value),
            ),
            // Buffers are allocated at the start: only a size beyond theirs needs a restart.
            ("`edns.size`", self.edns_size.max(BUFFER_OCTETS_MIN) < other.edns_size),
        ];
        changed.into_iter().filter(|(_, changed)| *changed).map(|(key, _)| key).collect()
    }
}

/// A user of this machine, and a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user's name.
    pub user: String,
    /// The group's name; `None`: the user's own.
    pub group: Option<String>,
}

/// `[tcp]` (RFC 7766).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tcp {
    /// A connection without a query is closed after this long (RFC 7766 §6.2.3).
    pub idle: Duration,
    /// The most connections of one client; at most `connections`.
    pub per_client: u32,
    /// The most connections in all. Each may hold 148 KiB.
    pub connections: u32,
}

/// `[reload]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reload {
    /// Whether changed files are reloaded without a command.
    pub watch: bool,
    /// How long files must stay unchanged before they are reloaded.
    pub settle: Duration,
    /// What happens to files that take services, most clusters or most addresses away.
    pub losses: Losing,
}

/// What happens to files that take services, most clusters or most addresses away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Losing {
    /// The files come in force, and an alert tells what is gone.
    #[default]
    Tell,
    /// The files wait for an operator's word.
    Hold,
}

impl Losing {
    /// Both values, with their words in steerdns.toml.
    pub const ALL: [(&str, Losing); 2] = [("tell", Losing::Tell), ("hold", Losing::Hold)];
}

/// `[geoip]`.
#[derive(Clone, Debug, Default)]
pub struct Geoip {
    /// The built-in table; `None` if the key is not set, which selects the default.
    pub builtin: Option<BuiltinTable>,
    /// GeoIP databases: each field comes from the first that has it.
    pub databases: Vec<Written<PathBuf>>,
    /// Geofeeds (RFC 8805), which override the databases.
    pub geofeeds: Vec<Written<PathBuf>>,
}

impl Geoip {
    /// The built-in table that is in use, if any.
    pub fn builtin_in_use(&self) -> Option<BuiltinTable> {
        self.builtin.unwrap_or_default().effective_table(self.databases.len())
    }
}

/// Reads steerdns.toml; a value with an error is replaced by its default.
pub fn read(source: &Arc<Source>, issues: &mut Vec<Issue>) -> ServerFile {
    let (server, wholeness) =
        read_document(source, &keys::SERVER, issues, |table, issues| root(source, table, issues));
    match written_state(source).filter(|_| wholeness == Wholeness::Torn) {
        Some(state) => ServerFile { state, ..server },
        None => server,
    }
}

/// The state directory from the line that begins with `state =`, even if the rest of the file is no TOML: commands need it to find a
/// running server and the last good files.
pub fn written_state(source: &Source) -> Option<PathBuf> {
    let sets_it = |line: &&str| {
        let value = line.trim_start().strip_prefix("state").map(str::trim_start);
        value.is_some_and(|value| value.starts_with('='))
    };
    source.text.lines().filter(sets_it).find_map(|line| {
        let alone = Arc::new(Source { path: Arc::clone(&source.path), text: line.trim().to_owned() });
        let path = |mut table: Table<'_>, issues: &mut Vec<Issue>| table.take("state")?.path(issues);
        Some(read_document(&alone, &keys::SERVER, &mut Vec::new(), path).0?.value)
    })
}

fn root(source: &Arc<Source>, mut table: Table<'_>, issues: &mut Vec<Issue>) -> ServerFile {
    let here = |text: &str| beside(&source.path, text);
    let listen = table.need("listen", issues).map(|value| sockets(&value, issues)).unwrap_or_default();
    let has_state = table.peek("state").is_some();
    let state = table.text("state", issues).map(here);
    let git =
        table.table("git", "`[git]`", issues).map(|table| git(table, &source.path, &state.value, issues));
    // With `[git]`, these paths are relative to the root of the repository.
    let of_zones: &dyn Fn(&str) -> PathBuf = if git.is_some() { &|text: &str| text.into() } else { &here };
    let zones = table.text("zones", issues).map(of_zones);
    let mut access = WrittenAccess::default();
    let admin = table.table("admin", "`[admin]`", issues);
    let admin = admin.and_then(|table| admin::admin(table, &listen, &mut access, issues));
    let dnstap = table.table("dnstap", "`[dnstap]`", issues);
    let https = table.table("https", "`[https]`", issues).and_then(|table| https(table, issues));
    let fleet = table.table("fleet", "`[fleet]`", issues).map(|table| fleet(table, issues));
    if has_state {
        let of_machine = git.is_none().then_some(&*zones.value);
        apart(&state, Path::new(&*source.path), of_machine, issues);
    }
    let (distrust, resolvers) = health(table.section("health", issues), issues);
    let server = ServerFile {
        zones,
        state: state.value,
        nsid: table.take("nsid").and_then(|value| nsid(&value, issues)),
        udp: udp(table.section("udp", issues), issues),
        tcp: tcp(table.section("tcp", issues), issues),
        https,
        edns_size: edns(table.section("edns", issues), issues),
        ecs_distrust: ecs(table.section("ecs", issues), issues),
        geoip: geoip(table.section("geoip", issues), of_zones, issues),
        explain_allow: explain(table.section("explain", issues), issues),
        distrust,
        resolvers,
        admin,
        access,
        git,
        tree: None,
        check_secrets: Vec::new(),
        reload: reload(table.section("reload", issues), issues),
        log: logs::log(&mut table, issues),
        dnstap: dnstap.and_then(|table| logs::dnstap(table, issues)),
        minimal_responses: table.flag("minimal_responses", issues),
        rrl: limits::rrl(table.section("rrl", issues), issues),
        cookies: limits::cookies(table.section("cookies", issues), issues),
        keys: table.named("key", issues, key),
        transfer: transfer(table.section("transfer", issues), issues),
        user: table.take("user").and_then(|value| user(&value, issues)),
        fleet,
        alert: alerts::alerts(table.section("alert", issues), issues),
        listen: listen.into_iter().map(|socket| socket.value).collect(),
    };
    table.finish(issues);
    server
}

/// Reports a state directory that steerdns.toml or the zones are in, too: the server alone can read it, and a restore replaces its content.
/// `zones` is `None` if they come from a repository.
fn apart(state: &Written<PathBuf>, config: &Path, zones: Option<&Path>, issues: &mut Vec<Issue>) {
    let is_within = |path: &Path| absolute(path).starts_with(absolute(&state.value));
    let what = match zones {
        _ if is_within(config) => "steerdns.toml is",
        Some(zones) if is_within(zones) => "the zones are",
        _ => return,
    };
    let issue = Issue::error(state.at.clone(), format!("`state` is a directory that {what} in, too"));
    issues.push(issue.remedy("give it one of its own: `state = \"state\"`"));
}

/// `user`, or `user:group`.
fn user(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Written<User>> {
    let text = value.filled(issues)?;
    let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
    if user.is_empty() || group.is_some_and(str::is_empty) {
        issues.push(value.unfit("a user, or a user and a group: `steerdns:dns`"));
        return None;
    }
    Some(value.written(User { user: user.into(), group: group.map(str::to_owned) }))
}

fn tcp(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Tcp {
    let per_client = table.peek("per_client");
    let tcp = Tcp {
        idle: table.duration("idle", issues),
        per_client: table.whole("per_client", issues),
        connections: table.whole("connections", issues),
    };
    table.finish(issues);
    if let Some(value) = per_client.filter(|_| tcp.per_client > tcp.connections) {
        let what =
            format!("`per_client` is {}, and there are only {} in all", tcp.per_client, tcp.connections);
        issues.push(Issue::error(value.at, what).remedy("`per_client` must not exceed `connections`"));
    }
    tcp
}

fn reload(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Reload {
    let (watch, settle) = (table.peek("watch"), table.peek("settle"));
    let reload = Reload {
        watch: table.flag("watch", issues),
        settle: table.duration("settle", issues),
        losses: table.word("losses", &Losing::ALL, issues),
    };
    table.finish(issues);
    let is_off = !reload.watch && watch.is_none_or(|value| value.is_flag());
    if let Some(value) = settle.filter(|_| is_off) {
        let issue = Issue::warning(value.key_at, "`settle` does nothing without `watch = true`");
        issues.push(issue.remedy("files are read at SIGHUP and `steerdns reload` alone"));
    }
    reload
}

fn edns(mut table: Table<'_>, issues: &mut Vec<Issue>) -> u16 {
    let size = table.whole("size", issues);
    table.finish(issues);
    size
}

fn ecs(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Vec<Prefix> {
    let distrust = prefixes(&mut table, "distrust", issues);
    table.finish(issues);
    distrust
}

fn geoip(mut table: Table<'_>, path: &dyn Fn(&str) -> PathBuf, issues: &mut Vec<Issue>) -> Geoip {
    let mut paths = |key: &'static str| {
        let elements = table.take(key).map(|value| value.list(issues)).unwrap_or_default();
        elements.iter().filter_map(|element| Some(element.written(path(element.filled(issues)?)))).collect()
    };
    let (databases, geofeeds) = (paths("databases"), paths("geofeeds"));
    let builtin = table.take("builtin").and_then(|value| value.word(&BuiltinTable::ALL, issues));
    table.finish(issues);
    Geoip { builtin, databases, geofeeds }
}

fn explain(mut table: Table<'_>, issues: &mut Vec<Issue>) -> Vec<Prefix> {
    let allow = prefixes(&mut table, "allow", issues);
    table.finish(issues);
    allow
}

/// `[health]`.
fn health(mut table: Table<'_>, issues: &mut Vec<Issue>) -> (IsolationConfig, Vec<SocketAddr>) {
    let written = table.peek("distrust");
    let share = table.number("distrust", issues);
    let elements = table.take("canaries").map(|value| value.list(issues)).unwrap_or_default();
    let remedy = "e.g. `\"9.9.9.9:53\"` or `\"[2620:fe::fe]:53\"`";
    let canary = |element: &Value<'_>| Some(element.written(peer(element, remedy, issues)?));
    let addresses: Vec<_> = elements.iter().filter_map(canary).collect();
    at_most(addresses.len(), MAX_CANARIES, "canaries", table.at(), issues);
    let canaries = each_once(addresses, issues);
    if let Some(value) = written.filter(|_| elements.is_empty()) {
        let what = "`distrust` does nothing without `canaries`";
        let remedy = "name servers that always answer, e.g. `canaries = [\"9.9.9.9:53\", \"1.1.1.1:53\"]`";
        issues.push(Issue::warning(value.key_at, what).remedy(remedy));
    }
    let resolvers = table.take("resolvers").map(|value| value.list(issues)).unwrap_or_default();
    let remedy = "e.g. `\"127.0.0.1:53\"` or `\"[::1]:53\"`";
    let resolvers = resolvers.iter().filter_map(|element| peer(element, remedy, issues)).collect();
    table.finish(issues);
    (
        IsolationConfig {
            threshold: share,
            canaries: canaries.into_iter().map(|canary| canary.value).collect(),
        },
        resolvers,
    )
}

fn nsid(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<Arc<str>> {
    let text = value.filled(issues)?;
    if text.len() > NSID_OCTETS_MAX {
        issues.push(value.unfit(&format!("at most {NSID_OCTETS_MAX} octets")));
        return None;
    }
    Some(text.into())
}

fn sockets(value: &Value<'_>, issues: &mut Vec<Issue>) -> Vec<Written<SocketAddr>> {
    let elements = value.list(issues);
    let socket = |element: &Value<'_>| Some(element.written(listener(element, issues)?));
    let sockets = elements.iter().filter_map(socket).collect();
    each_once(sockets, issues)
}

#[cfg(test)]
mod tests {
    use self::logs::{Format, LogLevel, Queries, Reader};
    use super::udp::Engine;
    use super::*;

    fn server(text: &str) -> ServerFile {
        let mut issues = Vec::new();
        let source = Arc::new(Source { path: "/etc/steerdns/steerdns.toml".into(), text: text.into() });
        let server = read(&source, &mut issues);
        assert!(issues.is_empty(), "{issues:?}");
        server
    }

    #[test]
    fn a_listener_is_all_that_must_be_written() {
        let server = server("listen = [\"[::1]:0\"]");
        assert_eq!(server.listen, ["[::1]:0".parse().unwrap()]);
        assert_eq!(server.zones.value, PathBuf::from("/etc/steerdns/zones"));
        assert_eq!(server.state, PathBuf::from("/etc/steerdns/state"));
        assert_eq!(server.udp, Udp { threads: 0, engine: Engine::Auto, xdp: None });
        assert_eq!(server.tcp, Tcp { idle: Duration::from_secs(10), per_client: 32, connections: 1024 });
        assert_eq!((server.edns_size, server.admin), (1232, None));
        assert_eq!((server.log, server.dnstap), (Log::default(), None));
        assert_eq!(format!("{:?}", server.explain_allow), "[127.0.0.0/8, ::1/128]");
        assert_eq!(
            server.reload,
            Reload { watch: false, settle: Duration::from_secs(2), losses: Losing::Tell }
        );
    }

    #[test]
    fn every_key_is_read() {
        let server = server(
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
        assert_eq!(server.udp, Udp { threads: 4, engine: Engine::Portable, xdp: None });
        assert_eq!(server.tcp, Tcp { idle: Duration::from_secs(30), per_client: 2, connections: 10 });
        assert_eq!(server.edns_size, 1024);
        assert_eq!(format!("{:?}", server.ecs_distrust), "[198.51.100.0/24, 2001:db8:53::/48]");
        let queries = Some(Queries { sample: 0.5, per_second: 7, is_whole: true });
        assert_eq!(server.log, Log { level: LogLevel::Debug, format: Format::Json, queries });
        let reader = Reader::Socket("/etc/steerdns/dnstap.sock".into());
        assert_eq!(server.dnstap, Some(Dnstap { reader, sample: 0.01 }));
        assert_eq!(server.geoip.databases[0].value, PathBuf::from("/etc/steerdns/a.mmdb"));
        assert_eq!(server.geoip.geofeeds[0].value, PathBuf::from("/etc/steerdns/b.csv"));
        assert_eq!(format!("{:?}", server.explain_allow), "[192.0.2.0/24]");
        let reload = Reload { watch: true, settle: Duration::from_secs(30), losses: Losing::Hold };
        assert_eq!(server.reload, reload);
        let names = vec!["sin-ns1.example.com".to_owned()];
        assert_eq!(server.admin, Some(Admin { listen: "127.0.0.1:9353".parse().unwrap(), names }));
    }
}
