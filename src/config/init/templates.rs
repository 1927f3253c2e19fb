//! Renders the initial configuration files and the zone's delegation.

use std::collections::HashMap;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::comments::{CHINESE, ENGLISH, TemplateComments};
use super::input::kind_for_port;
use super::{CommentLanguage, InitCluster, InitConfig, InitLocation, InitNameserver, InitService};
use crate::clusters::location::{format_city, format_point};

/// The column at which trailing comments start.
const COMMENT_COLUMN: usize = 36;
/// Placeholder nameserver addresses, used if the operator gives none (RFC 5737).
const EXAMPLE_NS_ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 53), Ipv4Addr::new(203, 0, 113, 53)];

/// RFC 1035 §2.3.4.
const MAX_LABEL_LEN: usize = 63;

impl InitConfig {
    /// Returns each path, relative to the directory of steerdns.toml, with its contents.
    pub fn render_files(&self) -> Vec<(PathBuf, String)> {
        vec![
            ("steerdns.toml".into(), self.render_server_config()),
            ("zones/clusters.toml".into(), self.render_clusters_config()),
            (format!("zones/{}.toml", self.zone).into(), self.render_services_config()),
            (format!("zones/{}.zone", self.zone).into(), self.render_zone_file()),
        ]
    }

    /// Renders the NS and glue records for the parent zone, in master file format.
    pub fn render_delegation(&self) -> String {
        self.render_nameserver_records("")
    }

    fn comments(&self) -> &'static TemplateComments {
        match self.language {
            CommentLanguage::English => &ENGLISH,
            CommentLanguage::Chinese => &CHINESE,
        }
    }

    fn render_server_config(&self) -> String {
        let comments = self.comments();
        let lines = [
            format!("# {}\n", comments.server),
            append_comment(format!("listen = {}", format_toml_list(&self.listen)), comments.listen),
            append_comment(format!("state = {}", format_toml_string(self.state)), comments.state),
            append_comment("nsid = \"ns1\"", comments.nsid),
            append_comment("\n[admin]", comments.admin),
            format!("listen = {}", format_toml_string(self.admin)),
            format!("\n# {}\n[geoip]\n# databases = [\"/var/lib/GeoIP/GeoLite2-City.mmdb\"]", comments.geoip),
            format!("\n# {}\n# [alert.to.oncall]", comments.alert),
            "# kind = \"alertmanager\"\n# url = \"http://127.0.0.1:9093\"\n".into(),
        ];
        lines.join("\n")
    }

    fn render_clusters_config(&self) -> String {
        let comments = self.comments();
        let mut text = format!("# {}\n", comments.clusters);
        if self.clusters.iter().flat_map(|cluster| &cluster.nodes).any(|node| node.probe.is_some()) {
            text += &format!("# {}\n", comments.probe);
        }
        if self.services.len() > 1 {
            text += &format!("# {}\n# {}\n", comments.roles, comments.node_roles);
        }

        let mut checks = Vec::new();
        for (service, key) in self.services.iter().zip(self.check_keys()) {
            if key == service.check_key() {
                checks.push(format!("[check.{key}]\n{}", self.render_check(service)));
            }
        }
        text += &format!("\n# {}\n{}", comments.check, checks.join("\n"));
        text.extend(self.clusters.iter().map(|cluster| self.render_cluster(cluster)));
        text
    }

    /// Returns the key of each service's check. Equal checks are one check, which is named after its first service.
    fn check_keys(&self) -> Vec<&str> {
        let mut keys_by_settings = HashMap::new();
        let mut keys = Vec::new();
        for service in &self.services {
            keys.push(*keys_by_settings.entry(self.render_check(service)).or_insert(service.check_key()));
        }
        keys
    }

    /// Omits the table header.
    fn render_check(&self, service: &InitService) -> String {
        let comments = self.comments();
        let (kind, port) = self.check_protocol(service);
        let kind_line = format!("kind = \"{kind}\"");
        let mut lines = vec![
            if kind == "tcp" { append_comment(kind_line, comments.tcp) } else { kind_line },
            format!("port = {port}"),
        ];

        // Web servers select the site and the certificate by the name that players request.
        match kind {
            "http" | "https" | "hls" | "flv" | "rtmps" => {
                lines.push(format!("host = \"{}\"", self.service_fqdn(service)))
            }
            "tls" => lines.push(format!("sni = \"{}\"", self.service_fqdn(service))),
            _ => {}
        }
        if matches!((kind, port), ("hls" | "flv", 443)) {
            lines.push("tls = true".into());
        }

        match (&service.path, kind) {
            (Some(path), _) => lines.push(format!("path = {}", format_toml_string(path))),
            (None, "http" | "https") => {
                let redirect = if kind == "http" { comments.https_redirect } else { "" };
                let comment = format!("{}{redirect}", comments.any_status);
                lines.push(append_comment("expect = { status = \"200-499\" }", &comment))
            }
            (None, "rtmp" | "rtmps") => {
                lines.push(append_comment("connect = false", comments.handshake_only))
            }
            (None, _) => {}
        }
        lines.join("\n") + "\n"
    }

    pub fn check_protocol(&self, service: &InitService) -> (&'static str, u16) {
        let inferred = if service.has_default_check { self.infer_probe_protocol() } else { None };
        inferred.unwrap_or((service.kind, service.port))
    }

    /// Returns a check kind and port if all nodes are probed at well-known ports of the same protocol.
    fn infer_probe_protocol(&self) -> Option<(&'static str, u16)> {
        let nodes = self.clusters.iter().flat_map(|cluster| &cluster.nodes);
        let mut ports = nodes.map(|node| Some(node.probe.as_ref()?.parse::<SocketAddr>().ok()?.port()));
        let first = ports.next()??;
        let kind = kind_for_port(first)?;
        ports.all(|port| port.and_then(kind_for_port) == Some(kind)).then_some((kind, first))
    }

    /// Renders a `[cluster.…]` table as TOML, with nodes named `<key>-1`, `<key>-2` and so on.
    fn render_cluster(&self, InitCluster { key, location, nodes }: &InitCluster) -> String {
        let coordinates_comment = self.comments().location;
        let (location, comment) = match (location, self.language) {
            (InitLocation::Point(point), _) => (format_point(*point), coordinates_comment.to_owned()),
            (InitLocation::City(city), CommentLanguage::English) => {
                (format_city(city), format!("or {coordinates_comment}: {}", format_point(city.point())))
            }
            (InitLocation::City(city), CommentLanguage::Chinese) => (
                format_city(city),
                format!(
                    "{}；也可以写 [{coordinates_comment}]：{}",
                    city.chinese_name,
                    format_point(city.point())
                ),
            ),
        };
        let location = append_comment(format!("place = {location}"), &comment);
        let mut text = format!("\n[cluster.{key}]\n{location}\n[cluster.{key}.node]\n");
        for (number, node) in (1..).zip(nodes) {
            let addresses = format_toml_list(&node.addresses);
            text += &match &node.probe {
                None => format!("{key}-{number} = {addresses}\n"),
                Some(probe) => {
                    let probes = format_toml_list(&vec![probe; node.addresses.len()]);
                    format!("{key}-{number} = {{ addresses = {addresses}, probe = {probes} }}\n")
                }
            };
        }
        text
    }

    fn render_services_config(&self) -> String {
        let comments = self.comments();
        let mut text = format!("# {}\n", comments.services);
        for (service, check_key) in self.services.iter().zip(self.check_keys()) {
            let key = if service.name == "@" { format_toml_string("@") } else { service.name.clone() };
            let header = append_comment(format!("[service.{key}]"), &self.service_fqdn(service));
            text += &format!("\n{header}\ncheck = \"{check_key}\"\n");

            let backup =
                if service.name == "@" { "backup".into() } else { format!("{}-backup", service.name) };
            let is_taken = self.services.iter().any(|other| other.name.eq_ignore_ascii_case(&backup));
            if self.clusters.len() > 1 && !is_taken && backup.len() <= MAX_LABEL_LEN {
                text += &format!("{}\n", append_comment(format!("backup = \"{backup}\""), comments.backup));
            }

            if self.has_partial_ipv6() {
                let mode = if self.has_ipv6_only_cluster() { "far" } else { "off" };
                text += &format!("{}\n", append_comment(format!("ipv6 = \"{mode}\""), comments.ipv6));
            }
        }
        text
    }

    /// Returns whether a client can get one cluster for each address family.
    pub fn mixes_clusters(&self) -> bool {
        self.has_partial_ipv6() && self.has_ipv6_only_cluster()
    }

    fn has_ipv6_only_cluster(&self) -> bool {
        let mut clusters = self.clusters.iter();
        clusters.any(|cluster| cluster.nodes.iter().flat_map(|node| &node.addresses).all(IpAddr::is_ipv6))
    }

    fn has_partial_ipv6(&self) -> bool {
        let has_ipv6 = |cluster: &InitCluster| {
            cluster.nodes.iter().flat_map(|node| &node.addresses).any(IpAddr::is_ipv6)
        };
        self.clusters.iter().any(has_ipv6) && !self.clusters.iter().all(has_ipv6)
    }

    fn render_zone_file(&self) -> String {
        let comments = self.comments();
        let zone = &self.zone;
        let (primary, _) = &self.nameserver_hosts()[0];
        let example =
            if self.nameservers.is_empty() { format!("    ; {}", comments.example) } else { String::new() };
        format!(
            "; {}\n\n$ORIGIN {zone}.\n$TTL 1h\n\n@  SOA  {primary} hostmaster (\n        1 1h 15m 2w 30s )    ; {}\n\n{}",
            comments.zone,
            comments.serial,
            self.render_nameserver_records(&example)
        )
    }

    /// Renders the NS records and the address records of in-zone nameservers. Appends `comment` to each
    /// address record.
    fn render_nameserver_records(&self, comment: &str) -> String {
        let hosts = self.nameserver_hosts();
        let apex = format!("{}.", self.zone);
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

    /// Returns each nameserver's absolute name and its addresses, which are empty outside the zone. Uses
    /// examples if none were given, so the result is never empty.
    fn nameserver_hosts(&self) -> Vec<(String, Vec<IpAddr>)> {
        let examples = EXAMPLE_NS_ADDRESSES.map(|address| InitNameserver::InZone(vec![address.into()]));
        let nameservers = if self.nameservers.is_empty() { &examples[..] } else { &self.nameservers };
        let host = |(number, nameserver): (usize, &InitNameserver)| match nameserver {
            InitNameserver::InZone(addresses) => (format!("ns{number}.{}.", self.zone), addresses.clone()),
            InitNameserver::External(name) => (format!("{name}."), Vec::new()),
        };
        (1..).zip(nameservers).map(host).collect()
    }

    /// The name has no trailing dot.
    pub fn service_fqdn(&self, service: &InitService) -> String {
        if service.name == "@" { self.zone.clone() } else { format!("{}.{}", service.name, self.zone) }
    }
}

impl InitService {
    /// Returns the service name, or `apex` for `@`.
    fn check_key(&self) -> &str {
        if self.name == "@" { "apex" } else { &self.name }
    }
}

fn append_comment(line: impl AsRef<str>, comment: &str) -> String {
    let line = line.as_ref();
    let padding = COMMENT_COLUMN.saturating_sub(line.trim_start().chars().count()).max(2);
    format!("{line}{:padding$}# {comment}", "")
}

/// Formats a TOML string. JSON escapes are also valid in TOML.
fn format_toml_string(text: impl Display) -> String {
    serde_json::Value::from(text.to_string()).to_string()
}

/// Formats `items` as a TOML array of strings on one line.
fn format_toml_list(items: &[impl Display]) -> String {
    format!("[{}]", items.iter().map(format_toml_string).collect::<Vec<_>>().join(", "))
}
