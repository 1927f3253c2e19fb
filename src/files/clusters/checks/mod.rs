//! `[check.…]` of clusters.toml: how nodes are probed.

mod connection;
mod dns;
pub(in crate::files) mod exec;
pub(in crate::files) mod expect;
mod http;
mod icmp;
mod layers;
mod media;
mod push;
mod request;
mod rtmp;
mod secrets;
mod srt;

use std::path::PathBuf;
use std::sync::Arc;

pub use self::connection::ClientIdentityFiles;
use self::connection::proxy_protocol;
use self::dns::dns;
use self::exec::exec;
use self::http::{http, protocols, tls};
use self::icmp::icmp;
use self::layers::layers;
pub use self::layers::{Least, WrittenLayers};
use self::media::{flv, grpc, hls, whip};
use self::push::paced;
use self::rtmp::rtmp;
pub use self::secrets::SecretFiles;
use self::secrets::secret_files;
use self::srt::srt;
use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::files::text::duration::shown as shown_duration;
use crate::health::check::{
    CheckKind, CheckSecrets, CompositeCheck, HealthCheck, HoldDown, PUBLISH_INTERVAL, PUBLISH_RISE,
    PUBLISH_TIMEOUT,
};
use crate::health::http_resource::HttpResource;

/// The port of kinds that have none.
const NO_PORT: u16 = 0;

/// A check as it is written.
#[derive(Clone, Debug)]
pub struct WrittenCheck {
    /// The name of the check.
    pub key: Written<Arc<str>>,
    /// The check, without its `roots`, secrets and layers.
    pub check: HealthCheck,
    /// The file of the root certificates that a probe trusts.
    pub roots: Option<Written<PathBuf>>,
    /// The files of its key, its passphrase and its client certificate.
    pub secrets: SecretFiles,
    /// The checks that this one is made of; `None` for a check with a probe of its own.
    pub layers: Option<WrittenLayers>,
}

/// The kinds of checks.
#[derive(Clone, Copy, PartialEq)]
enum Word {
    Tcp,
    Http,
    Https,
    Rtmp,
    Rtmps,
    Srt,
    Stun,
    Dns,
    Icmp,
    Exec,
    Agent,
    Tls,
    Hls,
    Flv,
    Whip,
    Grpc,
    /// `all`, `any` and `at-least`: made of other checks.
    Several(Least),
}

/// The words of `kind`.
const KINDS: &[(&str, Word)] = &[
    ("tcp", Word::Tcp),
    ("http", Word::Http),
    ("https", Word::Https),
    ("rtmp", Word::Rtmp),
    ("rtmps", Word::Rtmps),
    ("srt", Word::Srt),
    ("stun", Word::Stun),
    ("dns", Word::Dns),
    ("icmp", Word::Icmp),
    ("exec", Word::Exec),
    ("agent", Word::Agent),
    ("tls", Word::Tls),
    ("hls", Word::Hls),
    ("flv", Word::Flv),
    ("whip", Word::Whip),
    ("grpc", Word::Grpc),
    ("all", Word::Several(Least::All)),
    ("any", Word::Several(Least::One)),
    ("at-least", Word::Several(Least::Some)),
];

/// Reads one check.
pub fn check(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<WrittenCheck> {
    let key = value.label("check", issues);
    let mut table = value.named("check", issues)?;
    let word = table.kind(KINDS, issues);
    let port = port(&mut table, word, issues);
    let (mut roots, mut made_of) = (None, None);
    let kind = match word {
        Some(Word::Tcp) | None => CheckKind::Tcp,
        Some(Word::Http) => CheckKind::Http(http(&mut table, issues)),
        Some(Word::Https) => CheckKind::Https(http(&mut table, issues), tls(&mut table, &mut roots, issues)),
        Some(Word::Rtmp) => CheckKind::Rtmp(rtmp(&mut table, issues)),
        Some(Word::Rtmps) => CheckKind::Rtmps(rtmp(&mut table, issues), tls(&mut table, &mut roots, issues)),
        Some(Word::Srt) => CheckKind::Srt(srt(&mut table, issues)),
        Some(Word::Stun) => CheckKind::Stun,
        Some(Word::Dns) => CheckKind::Dns(dns(&mut table, issues)),
        Some(Word::Icmp) => CheckKind::Icmp(icmp(&mut table, issues)),
        Some(Word::Exec) => CheckKind::Exec(exec(&mut table, issues)),
        Some(Word::Agent) => CheckKind::Agent,
        Some(Word::Tls) => {
            let protocols = table.take("alpn").map(|value| protocols(&value, issues)).unwrap_or_default();
            CheckKind::Tls(tls(&mut table, &mut roots, issues), protocols)
        }
        Some(Word::Hls) => CheckKind::Hls(hls(&mut table, &mut roots, issues)),
        Some(Word::Flv) => CheckKind::Flv(flv(&mut table, &mut roots, issues)),
        Some(Word::Whip) => CheckKind::Whip(whip(&mut table, &mut roots, issues)),
        Some(Word::Grpc) => CheckKind::Grpc(grpc(&mut table, &mut roots, issues)),
        Some(Word::Several(least)) => {
            let layers = layers(&mut table, least, port.is_some(), issues);
            let least = layers.least;
            made_of = Some(layers);
            // The ids of the layers are known once all files are read.
            CheckKind::Composite(CompositeCheck { min_up: least, components: Vec::new() })
        }
    };
    let usual_port = match &kind {
        CheckKind::Hls(hls) => web_port(&hls.resource),
        CheckKind::Flv(flv) => web_port(&flv.resource),
        CheckKind::Whip(whip) => web_port(&whip.resource),
        _ => NO_PORT,
    };
    let (secrets, pushes) = (secret_files(&mut table, &kind, issues), kind.publishes_stream());
    let proxy_protocol = proxy_protocol(&mut table, &kind, issues);
    // A check that is made of others has no `interval` and the like: it gets their defaults, which nothing uses.
    let mut unwritten = value.unwritten();
    let pace = if made_of.is_some() { &mut unwritten } else { &mut table };
    let check = HealthCheck {
        key: key.value.clone(),
        kind,
        port: port.unwrap_or(usual_port),
        interval: paced(pace, "interval", pushes.then_some(PUBLISH_INTERVAL), |pace, key| {
            pace.duration(key, issues)
        }),
        timeout: paced(pace, "timeout", pushes.then_some(PUBLISH_TIMEOUT), |pace, key| {
            pace.duration(key, issues)
        }),
        fall: pace.whole("fall", issues),
        rise: paced(pace, "rise", pushes.then_some(PUBLISH_RISE), |pace, key| pace.whole(key, issues)),
        hold_down: if made_of.is_some() { HoldDown::default() } else { hold_down(pace, issues) },
        proxy_protocol,
        secrets: CheckSecrets::default(),
    };
    table.finish(issues);
    Some(WrittenCheck { key, check, roots, secrets, layers: made_of })
}

/// The port as written, or the kind's default. `None` if neither exists, and where the default depends on other keys.
fn port(table: &mut Table<'_>, word: Option<Word>, issues: &mut Vec<Issue>) -> Option<u16> {
    match word? {
        Word::Icmp => {
            table.refuse("port", "an echo has no `port`", "leave it out", issues);
            None
        }
        Word::Tcp | Word::Srt | Word::Grpc | Word::Agent => {
            table.need("port", issues).and_then(|value| value.whole(issues))
        }
        Word::Http | Word::Https | Word::Tls | Word::Rtmp | Word::Rtmps | Word::Stun | Word::Dns => {
            Some(table.whole("port", issues))
        }
        Word::Hls | Word::Flv | Word::Whip | Word::Exec | Word::Several(_) => {
            table.take("port").and_then(|value| value.whole(issues))
        }
    }
}

fn hold_down(table: &mut Table<'_>, issues: &mut Vec<Issue>) -> HoldDown {
    let written = table.peek("hold_down");
    let (first, most) = (table.duration("hold_down", issues), table.duration("hold_down_max", issues));
    let Some(value) = written else { return HoldDown { initial: first.min(most), max: most } };
    if first > most {
        let what = format!("`hold_down` is longer than `hold_down_max`, {}", shown_duration(most));
        issues.push(Issue::error(value.at, what).remedy("the first hold is the shortest one"));
    }
    HoldDown { initial: first, max: most }
}

/// The default port of a resource on a web server.
fn web_port(at: &HttpResource) -> u16 {
    if at.tls.is_some() { 443 } else { 80 }
}
