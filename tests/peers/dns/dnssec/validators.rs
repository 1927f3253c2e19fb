//! Runs validating resolvers, each with one trust anchor and short cache lifetimes.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::daemons::DnsDaemon;
use crate::support::dns_client::TestQuery;
use crate::support::server_process::ServerProcess;

/// The DNSSEC trust anchor of a zone.
pub(super) struct TrustAnchor {
    pub(super) origin: String,
    /// The DNSKEY record, and the RDATA of the DS record.
    dnskey: String,
    ds: String,
}

impl TrustAnchor {
    /// Reads the trust anchor of `origin` from the output of `steerdns key ds`.
    pub(super) fn from_server(server: &ServerProcess, origin: &str) -> TrustAnchor {
        let output = server.cli_stdout(&["key", "ds", origin]);
        let dnskey = output.lines().find(|line| line.contains(" DNSKEY ")).unwrap().to_owned();
        let (_, ds) = output.lines().next().unwrap().split_once(" DS ").unwrap();
        TrustAnchor { origin: origin.into(), dnskey, ds: ds.into() }
    }
}

impl TrustAnchor {
    /// Formats the anchor as a `trust-anchors` file for delv.
    pub(super) fn to_delv_config(&self) -> String {
        let (_, key) = self.dnskey.split_once(" DNSKEY ").unwrap();
        let mut parts = key.splitn(4, ' ');
        let mut next = || parts.next().unwrap();
        let (flags, protocol, algorithm) = (next(), next(), next());
        format!(
            "trust-anchors {{ {} static-key {flags} {protocol} {algorithm} \"{}\"; }};\n",
            self.origin,
            next()
        )
    }
}

/// A validating resolver.
pub(super) struct ValidatingResolver {
    name: &'static str,
    daemon: DnsDaemon,
}

/// Starts unbound, PowerDNS Recursor and Knot Resolver. Returns `None` if one is not installed.
pub(super) fn start_validators(
    server: &ServerProcess,
    anchor: &TrustAnchor,
) -> Option<Vec<ValidatingResolver>> {
    let addr = server.addresses[0];
    Some(vec![
        start_unbound(addr, anchor, &[])?,
        start_recursor(addr, anchor)?,
        start_knot_resolver(addr, anchor)?,
    ])
}

/// Starts a validating unbound that queries the server at `addr`.
pub(super) fn start_unbound(
    addr: SocketAddr,
    anchor: &TrustAnchor,
    env_vars: &[(&str, String)],
) -> Option<ValidatingResolver> {
    let TrustAnchor { origin, dnskey, .. } = anchor;
    let config = |directory: &str, port: u16| {
        format!(
            "server:\n username: \"\"\n chroot: \"\"\n directory: \"{directory}\"\n pidfile: \"\"\n do-daemonize: no\n use-syslog: no\n \
             interface: 127.0.0.1@{port}\n outgoing-interface: 127.0.0.1\n do-ip6: no\n do-not-query-localhost: no\n num-threads: 1\n \
             module-config: \"validator iterator\"\n trust-anchor: \"{dnskey}\"\n val-log-level: 2\n cache-max-ttl: 1\n \
             cache-max-negative-ttl: 1\nremote-control:\n control-enable: no\n\
             stub-zone:\n name: \"{origin}\"\n stub-addr: {}@{}\n",
            addr.ip(),
            addr.port()
        )
    };
    let args = |directory: &Path| vec!["-dc".into(), directory.join("conf").display().to_string()];
    let daemon = DnsDaemon::start("unbound", "conf", config, args, None, origin, env_vars)?;
    Some(ValidatingResolver { name: "unbound", daemon })
}

fn start_recursor(addr: SocketAddr, anchor: &TrustAnchor) -> Option<ValidatingResolver> {
    let TrustAnchor { origin, ds, .. } = anchor;
    let config = |directory: &str, port: u16| {
        format!(
            "local-address=127.0.0.1\nlocal-port={port}\nquery-local-address=127.0.0.1\ndont-query=\nforward-zones={origin}={addr}\n\
             hint-file=no\nsecurity-poll-suffix=\ndnssec=validate\nnetwork-timeout=10000\nthreads=1\nsocket-dir={directory}\nwrite-pid=no\ndisable-syslog=yes\n\
             max-cache-ttl=15\nmax-cache-bogus-ttl=1\nlua-config-file={directory}/zone\n"
        )
    };
    let args = |directory: &Path| vec!["--daemon=no".into(), format!("--config-dir={}", directory.display())];
    let anchors = format!("clearTA()\naddTA(\"{origin}\", \"{ds}\")\n");
    let daemon =
        DnsDaemon::start("pdns_recursor", "recursor.conf", config, args, Some(&anchors), origin, &[])?;
    Some(ValidatingResolver { name: "PowerDNS Recursor", daemon })
}

fn start_knot_resolver(addr: SocketAddr, anchor: &TrustAnchor) -> Option<ValidatingResolver> {
    let TrustAnchor { origin, ds, .. } = anchor;
    let config = |_: &str, port: u16| {
        format!(
            "net.listen('127.0.0.1', {port}, {{ kind = 'dns' }})\nmodules.unload('ta_update')\nmodules.unload('ta_signal_query')\n\
             modules.unload('priming')\nmodules.unload('detect_time_skew')\ncache.size = 10*MB\ncache.max_ttl(5)\n\
             trust_anchors.remove('.')\ntrust_anchors.add('{origin} 3600 IN DS {ds}')\n\
             policy.add(policy.suffix(policy.FORWARD('{}@{}'), {{todname('{origin}')}}))\n",
            addr.ip(),
            addr.port()
        )
    };
    let args = |directory: &Path| {
        let directory = directory.display();
        vec!["-n".into(), "-c".into(), format!("{directory}/conf"), directory.to_string()]
    };
    let daemon = DnsDaemon::start("kresd", "conf", config, args, None, origin, &[])?;
    Some(ValidatingResolver { name: "Knot Resolver", daemon })
}

impl ValidatingResolver {
    /// Returns the addresses of `name`, and asserts that they are authenticated.
    pub(super) fn resolve_authenticated(&self, name: &str) -> Vec<IpAddr> {
        let answer =
            self.daemon.query(&TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new(name, "A") });
        assert!(answer.bytes[3] & 0x20 != 0, "{name}: {}\n{}", answer.status(), self.daemon.read_log());
        answer.addresses()
    }

    /// Queries the resolver and asserts that the response has the AD flag. A chain of trust ends at a zone
    /// without DS records, where no response has that flag.
    pub(super) fn assert_authenticated(&self, name: &str, rtype: &str, context: &str) {
        let is_authentic = self.assert_not_bogus(name, rtype, context);
        assert!(
            is_authentic,
            "{}, {context}: {name} {rtype} is not authenticated\n{}",
            self.name,
            self.daemon.read_log()
        );
    }

    /// Queries the resolver and asserts that it does not consider the answer bogus. Returns whether the
    /// response has the AD flag, which it cannot have for RRSIG records because they are not signed.
    pub(super) fn assert_not_bogus(&self, name: &str, rtype: &str, context: &str) -> bool {
        let question = TestQuery { edns: Some(4096), dnssec_ok: true, ..TestQuery::new(name, rtype) };
        let answer = self.daemon.query(&question);
        let status = answer.status();
        let is_answer = ["NOERROR", "NXDOMAIN"].contains(&&*status);
        assert!(is_answer, "{}, {context}: {name} {rtype}: {status}\n{}", self.name, self.daemon.read_log());
        answer.bytes[3] & 0x20 != 0
    }
}
