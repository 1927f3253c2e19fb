//! Writes the texts of starter files, and of their delegation.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::comments::{CHINESE, Comments, ENGLISH};
use super::told::kind_for_port;
use super::{CommentLanguage, Starter, StarterCluster, StarterNameserver, StarterPlace, StarterService};
use crate::files::clusters::place::{written, written_city};

/// The column at which comments behind a line begin.
const COMMENT_COLUMN: usize = 36;
/// The addresses of nameservers that the operator has not named (RFC 5737).
const EXAMPLES: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 53), Ipv4Addr::new(203, 0, 113, 53)];

impl Starter {
    /// The files by their paths, relative to the directory of steerdns.toml.
    pub fn files(&self) -> Vec<(PathBuf, String)> {
        vec![
            ("steerdns.toml".into(), self.server_file()),
            ("zones/clusters.toml".into(), self.clusters_file()),
            (format!("zones/{}.toml", self.zone).into(), self.services_file()),
            (format!("zones/{}.zone", self.zone).into(), self.zone_file()),
        ]
    }

    /// The NS and glue records that the parent zone needs, in the form of a master file.
    pub fn delegation(&self) -> String {
        self.nameserver_records("")
    }

    fn comments(&self) -> &'static Comments {
        match self.language {
            CommentLanguage::English => &ENGLISH,
            CommentLanguage::Chinese => &CHINESE,
        }
    }

    fn server_file(&self) -> String {
        let says = self.comments();
        let lines = [
            format!("# {}\n", says.server),
            commented(format!("listen = {}", list(&self.listen)), says.listen),
            commented(format!("state = {}", quoted(self.state)), says.state),
            commented("nsid = \"ns1\"", says.nsid),
            commented("\n[admin]", says.admin),
            format!("listen = {}\n\n[reload]", quoted(self.admin)),
            commented("losses = \"hold\"", says.losses),
            format!(
                "\n# {}\n[geoip]\nbuiltin = \"regions\"\n# databases = [\"/var/lib/GeoIP/GeoLite2-City.mmdb\"]",
                says.geoip
            ),
            format!("\n# {}\n# [alert.to.oncall]", says.alert),
            "# kind = \"alertmanager\"\n# url = \"http://127.0.0.1:9093\"\n".into(),
        ];
        lines.join("\n")
    }

    fn clusters_file(&self) -> String {
        let says = self.comments();
        let mut text = format!("# {}\n", says.clusters);
        if self.clusters.iter().flat_map(|cluster| &cluster.nodes).any(|node| node.probe.is_some()) {
            text += &format!("# {}\n", says.probe);
        }
        let checks: Vec<String> = self.services.iter().map(|service| self.check(service)).collect();
        text += &format!("\n# {}\n{}", says.check, checks.join("\n"));
        text.extend(self.clusters.iter().map(|cluster| self.cluster(cluster)));
        text
    }

    fn check(&self, service: &StarterService) -> String {
        let says = self.comments();
        let probed = self.probed_protocol().filter(|_| service.has_default_check);
        let (kind, port) = probed.unwrap_or((service.kind, service.port));
        let kind_line = format!("kind = \"{kind}\"");
        let mut lines = vec![
            format!("[check.{}]", service.check_key()),
            if kind == "tcp" { commented(kind_line, says.tcp) } else { kind_line },
            format!("port = {port}"),
        ];
        // Web servers choose their site, and their certificate, by the name that players ask for.
        match kind {
            "http" | "https" | "hls" | "flv" | "rtmps" => {
                lines.push(format!("host = \"{}\"", self.owner(service)))
            }
            "tls" => lines.push(format!("sni = \"{}\"", self.owner(service))),
            _ => {}
        }
        if matches!((kind, port), ("hls" | "flv", 443)) {
            lines.push("tls = true".into());
        }
        match (&service.path, kind) {
            (Some(path), _) => lines.push(format!("path = {}", quoted(path))),
            (None, "http" | "https") => {
                lines.push(commented("expect = { status = \"any\" }", says.any_status))
            }
            (None, "rtmp" | "rtmps") => lines.push(commented("connect = false", says.handshake_only)),
            (None, _) => {}
        }
        if service.path.is_none() && matches!(kind, "https" | "tls" | "rtmps") {
            lines.push(commented("verify = false", says.any_certificate));
        }
        lines.join("\n") + "\n"
    }

    /// The kind of check and its port, if all nodes are probed at well-known ports of one protocol.
    fn probed_protocol(&self) -> Option<(&'static str, u16)> {
        let nodes = self.clusters.iter().flat_map(|cluster| &cluster.nodes);
        let mut ports = nodes.map(|node| Some(node.probe.as_ref()?.parse::<SocketAddr>().ok()?.port()));
        let first = ports.next()??;
        let kind = kind_for_port(first)?;
        ports.all(|port| port.and_then(kind_for_port) == Some(kind)).then_some((kind, first))
    }

    fn cluster(&self, StarterCluster { key, place, nodes }: &StarterCluster) -> String {
        let order = self.comments().place;
        let (place, about) = match (place, self.language) {
            (StarterPlace::Point(point), _) => (written(*point), order.to_owned()),
            (StarterPlace::City(city), CommentLanguage::English) => {
                (written_city(city), format!("or {order}: {}", written(city.point())))
            }
            (StarterPlace::City(city), CommentLanguage::Chinese) => (
                written_city(city),
                format!("{}；也可以写 [{order}]：{}", city.chinese_name, written(city.point())),
            ),
        };
        let place = commented(format!("place = {place}"), &about);
        let mut text = format!("\n[cluster.{key}]\n{place}\n[cluster.{key}.node]\n");
        for (number, node) in (1..).zip(nodes) {
            let addresses = list(&node.addresses);
            text += &match &node.probe {
                None => format!("{key}-{number} = {addresses}\n"),
                Some(probe) => {
                    let probes = list(&vec![probe; node.addresses.len()]);
                    format!("{key}-{number} = {{ addresses = {addresses}, probe = {probes} }}\n")
                }
            };
        }
        text
    }

    fn services_file(&self) -> String {
        let says = self.comments();
        let has_ipv6 = |cluster: &StarterCluster| {
            cluster.nodes.iter().flat_map(|node| &node.addresses).any(IpAddr::is_ipv6)
        };
        let is_mixed = self.clusters.iter().any(has_ipv6) && !self.clusters.iter().all(has_ipv6);
        let mut text = format!("# {}\n", says.services);
        for service in &self.services {
            let key = if service.name == "@" { quoted("@") } else { service.name.clone() };
            let head = commented(format!("[service.{key}]"), &self.owner(service));
            let ttl = commented("ttl = \"20s\"", says.ttl);
            text += &format!("\n{head}\ncheck = \"{}\"\n{ttl}\n", service.check_key());
            if is_mixed {
                text += &format!("{}\n", commented("ipv6 = \"far\"", says.ipv6));
            }
        }
        text
    }

    fn zone_file(&self) -> String {
        let (says, zone) = (self.comments(), &self.zone);
        let (primary, _) = &self.hosts()[0];
        let example =
            if self.nameservers.is_empty() { format!("    ; {}", says.example) } else { String::new() };
        format!(
            "; {}\n\n$ORIGIN {zone}.\n$TTL 1h\n\n@  SOA  {primary} hostmaster (\n        1 1h 15m 2w 5m )    ; {}\n\n{}",
            says.zone,
            says.serial,
            self.nameserver_records(&example)
        )
    }

    /// The NS records, and the addresses of nameservers in the zone, each with `comment` behind it.
    fn nameserver_records(&self, comment: &str) -> String {
        let (hosts, apex) = (self.hosts(), format!("{}.", self.zone));
        let width = apex.len() + "ns1.".len();
        let mut text: String =
            hosts.iter().map(|(host, _)| format!("{apex:width$}  NS    {host}\n")).collect();
        for (host, addresses) in &hosts {
            for address in addresses {
                let rtype = if address.is_ipv4() { "A" } else { "AAAA" };
                text += &format!("{host:width$}  {rtype:4}  {address}{comment}\n");
            }
        }
        text
    }

    /// The absolute name of each nameserver, with the addresses that the zone has for it. There is at least one.
    fn hosts(&self) -> Vec<(String, Vec<IpAddr>)> {
        let examples = EXAMPLES.map(|address| StarterNameserver::Inside(vec![address.into()]));
        let nameservers = if self.nameservers.is_empty() { &examples[..] } else { &self.nameservers };
        let host = |(number, nameserver): (usize, &StarterNameserver)| match nameserver {
            StarterNameserver::Inside(addresses) => (format!("ns{number}.{}.", self.zone), addresses.clone()),
            StarterNameserver::Outside(name) => (format!("{name}."), Vec::new()),
        };
        (1..).zip(nameservers).map(host).collect()
    }

    /// The whole name of a service, without the final dot.
    pub fn owner(&self, service: &StarterService) -> String {
        if service.name == "@" { self.zone.clone() } else { format!("{}.{}", service.name, self.zone) }
    }
}

impl StarterService {
    fn check_key(&self) -> &str {
        if self.name == "@" { "apex" } else { &self.name }
    }
}

/// A line of TOML with a comment behind it.
fn commented(line: impl AsRef<str>, comment: &str) -> String {
    let line = line.as_ref();
    let blanks = COMMENT_COLUMN.saturating_sub(line.trim_start().chars().count()).max(2);
    format!("{line}{:blanks$}# {comment}", "")
}

/// A string of TOML. JSON's escapes are TOML's, too.
fn quoted(text: impl Display) -> String {
    serde_json::Value::from(text.to_string()).to_string()
}

fn list(items: &[impl Display]) -> String {
    format!("[{}]", items.iter().map(quoted).collect::<Vec<_>>().join(", "))
}
