//! Parses health check definitions: `[check.…]` in clusters.toml.

mod composite;
mod connection;
mod dns;
pub(crate) mod exec;
pub(crate) mod expect;
mod http;
mod icmp;
mod media;
mod publish;
mod request;
mod rtmp;
mod secrets;
mod srt;

use std::path::PathBuf;
use std::sync::Arc;

pub(crate) use self::composite::RawComposite;
use self::composite::parse_composite_check;
pub(crate) use self::connection::ClientIdentityFiles;
use self::connection::parse_proxy_protocol;
use self::dns::parse_dns_check;
use self::exec::parse_exec_check;
use self::http::{parse_alpn_protocols, parse_http_check, parse_tls_settings};
use self::icmp::parse_icmp_check;
use self::media::{parse_flv_check, parse_grpc_check, parse_hls_check, parse_whip_check};
pub(crate) use self::request::parse_header;
use self::rtmp::parse_rtmp_check;
pub(crate) use self::secrets::CheckSecretFiles;
use self::secrets::parse_secret_files;
use self::srt::parse_srt_check;
use crate::diagnostic::Diagnostic;
use crate::document::{ConfigValue, SpannedValue, TableReader};
use crate::schema::check_kind::CheckKindTag;
use crate::text::duration::format_duration;
use steerdns_core::health::check::{
    CheckKind, CheckSecrets, CompositeCheck, HealthCheck, HoldDown, PUBLISH_INTERVAL, PUBLISH_RISE,
    PUBLISH_TIMEOUT,
};
use steerdns_core::health::http_resource::HttpResource;

/// Placeholder port for check kinds that do not use one.
const NO_PORT: u16 = 0;

/// A parsed check whose files and references are not yet resolved.
#[derive(Clone, Debug)]
pub struct RawCheck {
    pub key: SpannedValue<Arc<str>>,
    /// The check, without its root certificates, secrets and member checks.
    pub check: HealthCheck,
    /// The file with the root certificates that probes trust.
    pub roots: Option<SpannedValue<PathBuf>>,
    /// The files with the check's key, passphrase and client certificate.
    pub secrets: CheckSecretFiles,
    /// The members of a composite check; `None` for a check that sends its own probes.
    pub composite: Option<RawComposite>,
    pub(crate) explicit_timing: ExplicitTiming,
}

/// Which timing keys a check sets. Validation derives the others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExplicitTiming {
    pub(crate) has_interval: bool,
    pub(crate) has_timeout: bool,
    pub(crate) has_rise: bool,
}

pub(crate) fn parse_check(value: &ConfigValue<'_>) -> Option<RawCheck> {
    let key = value.parse_key_as_label("check");
    let mut table = value.parse_named_table("check")?;
    let kind_tag = table.take_kind(&CheckKindTag::ALL);
    let port = parse_port(&mut table, kind_tag);

    let mut roots = None;
    let mut composite = None;
    let kind = match kind_tag {
        Some(CheckKindTag::Tcp) | None => CheckKind::Tcp,
        Some(CheckKindTag::Http) => CheckKind::Http(parse_http_check(&mut table)),
        Some(CheckKindTag::Https) => {
            CheckKind::Https(parse_http_check(&mut table), parse_tls_settings(&mut table, &mut roots))
        }
        Some(CheckKindTag::Rtmp) => CheckKind::Rtmp(parse_rtmp_check(&mut table)),
        Some(CheckKindTag::Rtmps) => {
            CheckKind::Rtmps(parse_rtmp_check(&mut table), parse_tls_settings(&mut table, &mut roots))
        }
        Some(CheckKindTag::Srt) => CheckKind::Srt(parse_srt_check(&mut table)),
        Some(CheckKindTag::Stun) => CheckKind::Stun,
        Some(CheckKindTag::Dns) => CheckKind::Dns(parse_dns_check(&mut table)),
        Some(CheckKindTag::Icmp) => CheckKind::Icmp(parse_icmp_check(&mut table)),
        Some(CheckKindTag::Exec) => CheckKind::Exec(parse_exec_check(&mut table)),
        Some(CheckKindTag::Agent) => CheckKind::Agent,
        Some(CheckKindTag::Tls) => {
            let protocols = table.take("alpn").map(|value| parse_alpn_protocols(&value)).unwrap_or_default();
            CheckKind::Tls(parse_tls_settings(&mut table, &mut roots), protocols)
        }
        Some(CheckKindTag::Hls) => CheckKind::Hls(parse_hls_check(&mut table, &mut roots)),
        Some(CheckKindTag::Flv) => CheckKind::Flv(parse_flv_check(&mut table, &mut roots)),
        Some(CheckKindTag::Whip) => CheckKind::Whip(parse_whip_check(&mut table, &mut roots)),
        Some(CheckKindTag::Grpc) => CheckKind::Grpc(parse_grpc_check(&mut table, &mut roots)),
        Some(CheckKindTag::Composite(mode)) => {
            let members = parse_composite_check(&mut table, mode, port.is_some());
            let min_up = members.min_up;
            composite = Some(members);
            // Member IDs are resolved after all files have been read.
            CheckKind::Composite(CompositeCheck { min_up, components: Vec::new(), is_for_hostname: false })
        }
    };

    let default_port = match &kind {
        CheckKind::Hls(hls) => default_http_port(&hls.resource),
        CheckKind::Flv(flv) => default_http_port(&flv.resource),
        CheckKind::Whip(whip) => default_http_port(&whip.resource),
        _ => NO_PORT,
    };
    let secrets = parse_secret_files(&mut table, &kind);
    let publishes = kind.publishes_stream();
    let proxy_protocol = parse_proxy_protocol(&mut table, &kind);

    // A composite check has no timing keys. It gets the defaults, which are never used.
    let mut empty_table = value.empty_table();
    let timing = if composite.is_some() { &mut empty_table } else { &mut table };
    let explicit_timing = ExplicitTiming {
        has_interval: timing.peek("interval").is_some(),
        has_timeout: timing.peek("timeout").is_some(),
        has_rise: timing.peek("rise").is_some(),
    };

    // A check that publishes a test stream has its own defaults, which replace those of the schema.
    let interval = timing.take_duration("interval");
    let timeout = timing.take_duration("timeout");
    let rise = timing.take_integer("rise");
    let check = HealthCheck {
        key: key.value.clone(),
        kind,
        port: port.unwrap_or(default_port),
        interval: if publishes && !explicit_timing.has_interval { PUBLISH_INTERVAL } else { interval },
        timeout: if publishes && !explicit_timing.has_timeout { PUBLISH_TIMEOUT } else { timeout },
        fall: timing.take_integer("fall"),
        rise: if publishes && !explicit_timing.has_rise { PUBLISH_RISE } else { rise },
        hold_down: if composite.is_some() { HoldDown::default() } else { parse_hold_down(timing) },
        proxy_protocol,
        secrets: CheckSecrets::default(),
        request_digest: 0,
        node_zones: Vec::new(),
    };
    table.finish();
    Some(RawCheck { key, check, roots, secrets, composite, explicit_timing })
}

/// Falls back to the default for the check's kind. Returns `None` if there is none, or if it depends on other
/// keys.
fn parse_port(table: &mut TableReader<'_>, kind_tag: Option<CheckKindTag>) -> Option<u16> {
    match kind_tag? {
        CheckKindTag::Icmp => {
            table.reject_key("port", "key `port` is not valid for a check of kind `icmp`", "remove `port`");
            None
        }
        CheckKindTag::Tcp | CheckKindTag::Srt | CheckKindTag::Grpc | CheckKindTag::Agent => {
            table.take_required("port").and_then(|value| value.parse_integer())
        }
        CheckKindTag::Http
        | CheckKindTag::Https
        | CheckKindTag::Tls
        | CheckKindTag::Rtmp
        | CheckKindTag::Rtmps
        | CheckKindTag::Stun
        | CheckKindTag::Dns => Some(table.take_integer("port")),
        CheckKindTag::Hls
        | CheckKindTag::Flv
        | CheckKindTag::Whip
        | CheckKindTag::Exec
        | CheckKindTag::Composite(_) => table.take("port").and_then(|value| value.parse_integer()),
    }
}

/// Parses `hold_down` and `hold_down_max`: the initial and longest time that a flapping node is kept down. An
/// explicit `hold_down` above the maximum is an error; the default is clamped.
fn parse_hold_down(table: &mut TableReader<'_>) -> HoldDown {
    let raw = table.peek("hold_down");
    let initial = table.take_duration("hold_down");
    let max = table.take_duration("hold_down_max");
    let Some(value) = raw else { return HoldDown { initial: initial.min(max), max } };
    if initial > max {
        let message = format!("`hold_down` must not exceed `hold_down_max` ({})", format_duration(max));
        table.report(
            Diagnostic::error(value.span, message)
                .with_hint("decrease `hold_down` or increase `hold_down_max`"),
        );
    }
    HoldDown { initial, max }
}

fn default_http_port(resource: &HttpResource) -> u16 {
    if resource.tls.is_some() { 443 } else { 80 }
}
