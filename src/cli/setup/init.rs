//! `steerdns init`: generates a starter configuration.

use std::io::{self, IsTerminal};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::{init_files, init_prompts};
use crate::cli::support::table::format_table;
use crate::cli::{PACKAGED_CONFIG_DIR, print_stderr_line, print_stdout, report_failure, report_usage_error};
use steerdns_config::clusters::location::format_point;
use steerdns_config::diagnostic::render;
use steerdns_config::init::{CommentLanguage, InitCluster, InitConfig, InitLocation, InitService, input};
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_count;

/// The state directory of the packaged server, which cannot write anywhere else.
const PACKAGED_STATE_DIR: &str = "/var/lib/steerdns";

const EXAMPLES: &str = "\
Examples:
  steerdns init
  steerdns init --zone live.example.com \\
      --cluster sin=192.0.2.11,192.0.2.12 --cluster Mumbai=198.51.100.11
  steerdns init --zone live.example.com --nameserver 192.0.2.53,203.0.113.53 \\
      --cluster hq=192.0.2.11+2001:db8::11 --place hq=48.14,11.58 \\
      --service play=http/healthz --service ingest=rtmp";

/// Generate a starter configuration for your zone and clusters.
///
/// Also prints the delegation records to add to the parent zone. In a terminal, prompts for missing settings
/// unless both --zone and --cluster are set.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct InitArgs {
    /// Zone that is delegated to steerdns, such as live.example.com
    #[arg(long, value_name = "ZONE", value_parser = input::parse_host_name)]
    zone: Option<String>,
    /// Cluster and its node addresses; may be repeated.
    ///
    /// If NAME is a city, an airport code or a cloud region, it also sets the cluster's location. Separate
    /// nodes with commas, and join the addresses of one node with `+`. Append `@ADDRESS:PORT` to a node to
    /// send its health checks to a different address.
    #[arg(long = "cluster", value_name = "NAME=NODES")]
    clusters: Vec<String>,
    /// Location of a cluster, if it cannot be inferred from the name: a city, an airport code, a cloud
    /// region, or LATITUDE,LONGITUDE; may be repeated
    #[arg(long = "place", visible_alias = "location", value_name = "NAME=LOCATION")]
    locations: Vec<String>,
    /// Service name in the zone, and its health check; may be repeated or a comma-separated list [default:
    /// play=http:80].
    ///
    /// CHECK is `KIND[:PORT][/PATH]`, where KIND is tcp, tls, http, https, hls, flv, rtmp, rtmps or srt. If
    /// CHECK is only a port number, the kind is inferred: http for 80 and 8080, https for 443 and 8443, rtmp
    /// for 1935, and tcp for any other port. Without a PATH, the check accepts statuses below 500.
    #[arg(long = "service", value_name = "NAME[=CHECK]")]
    services: Vec<String>,
    /// Public IP addresses of your nameservers, or their hostnames if these are in another zone [default: two
    /// placeholder addresses].
    ///
    /// Separate nameservers with commas, and join the addresses of one nameserver with `+`.
    #[arg(long = "nameserver", value_name = "ADDRESSES")]
    nameservers: Vec<String>,
    /// Address to listen on for DNS queries; may be repeated
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:5300")]
    listen: Vec<SocketAddr>,
    /// Address to serve the dashboard and /metrics on
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9353")]
    admin: SocketAddr,
    /// Language of the comments in the generated files
    #[arg(long, value_enum, default_value_t = LanguageArg::En)]
    lang: LanguageArg,
    /// Directory to write steerdns.toml and zones/ to
    #[arg(long = "output-dir", visible_alias = "into", value_name = "DIR", default_value = ".")]
    into: PathBuf,
    /// Overwrite existing files, and back up each one as NAME.bak
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum LanguageArg {
    /// English
    En,
    /// Simplified Chinese
    #[value(alias = "zh-CN", alias = "zh-cn", alias = "zh_CN")]
    Zh,
}

impl InitArgs {
    /// Without `--zone` and `--cluster`, requires a terminal for its prompts.
    pub(crate) fn run(self) -> ExitCode {
        let has_required_flags = self.zone.is_some() && !self.clusters.is_empty();
        let mut starter = match self.starter_from_flags() {
            Ok(_) if !has_required_flags && !io::stdin().is_terminal() => {
                return report_usage_error(format!(
                    "--zone and --cluster are required when standard input is not a terminal\n\n{EXAMPLES}"
                ));
            }
            Ok(starter) => starter,
            Err(message) => return report_usage_error(message),
        };
        match self.generate_files(&mut starter, has_required_flags) {
            Ok(report) => print_stdout(report + &self.format_next_steps(&starter)),
            Err(message) => report_failure(message),
        }
    }

    /// The zone, clusters, services and nameservers may still be empty.
    fn starter_from_flags(&self) -> Result<InitConfig, String> {
        let zone = self.zone.clone().unwrap_or_default();
        let nameservers = input::parse_nameservers(&self.nameservers.join(","), &zone);
        let is_packaged = self.into.canonicalize().is_ok_and(|into| into == Path::new(PACKAGED_CONFIG_DIR));
        let mut services = Vec::new();
        for flag in &self.services {
            let flag_error = |message| format!("--service {}: {message}", format_value(flag));
            services.extend(input::parse_services(flag).map_err(flag_error)?);
        }
        Ok(InitConfig {
            zone,
            clusters: self.parse_clusters()?,
            services,
            nameservers: nameservers.map_err(|message| format!("--nameserver: {message}"))?,
            listen: self.listen.clone(),
            admin: self.admin,
            state: if is_packaged { PACKAGED_STATE_DIR } else { "state" },
            language: match self.lang {
                LanguageArg::En => CommentLanguage::English,
                LanguageArg::Zh => CommentLanguage::Chinese,
            },
        })
    }

    /// Parses the --cluster and --place flags, merging clusters with the same name.
    fn parse_clusters(&self) -> Result<Vec<InitCluster>, String> {
        let mut locations = Vec::new();
        for flag in &self.locations {
            let flag_error = |message| format!("--place {}: {message}", format_value(flag));
            let (name, location) = flag
                .split_once('=')
                .ok_or_else(|| flag_error("expected NAME=LOCATION, such as `hq=Munich`".into()))?;
            locations.push((
                input::parse_cluster_name(name).map_err(flag_error)?.0,
                input::parse_location(location).map_err(flag_error)?,
                location,
            ));
        }

        let mut clusters: Vec<InitCluster> = Vec::new();
        for flag in &self.clusters {
            let flag_error = |message| format!("--cluster {}: {message}", format_value(flag));
            let (name, nodes) = flag
                .split_once('=')
                .ok_or_else(|| flag_error("expected NAME=NODES, such as `sin=192.0.2.11`".into()))?;
            let ((key, place), nodes) = (
                input::parse_cluster_name(name).map_err(flag_error)?,
                input::parse_nodes(nodes).map_err(flag_error)?,
            );

            let given = locations.iter().rfind(|(name, ..)| *name == key);
            let (location, text) = given
                .map(|(_, location, text)| (*location, *text))
                .or_else(|| Some((InitLocation::City(place.city()?), name)))
                .ok_or_else(|| flag_error(input::missing_location_message(name, &key, &place)))?;
            match clusters.iter_mut().find(|cluster| cluster.key == key) {
                Some(cluster) => cluster.nodes.extend(nodes),
                None => {
                    if let Some(note) = input::assumed_region_note(text, &key) {
                        print_stderr_line(format_args!("steerdns: {note}"));
                    }
                    clusters.push(InitCluster { key, location, nodes });
                }
            }
        }

        match locations.iter().find(|(key, ..)| clusters.iter().all(|cluster| cluster.key != *key)) {
            Some((key, ..)) => Err(format!("--place {key}: unknown cluster; define it with --cluster")),
            None => Ok(clusters),
        }
    }

    /// First fills the gaps in `starter`: by prompting, or with defaults if the command line
    /// `has_required_flags`.
    fn generate_files(&self, starter: &mut InitConfig, has_required_flags: bool) -> Result<String, String> {
        if !has_required_flags {
            // Fail before the first prompt, so that the operator's answers are not wasted.
            if !self.force {
                init_files::ensure_absent(
                    &self.into,
                    ["steerdns.toml", "zones/clusters.toml"].map(Path::new),
                )?;
            }
            init_prompts::prompt_for_missing(starter, &mut io::stdin().lock())?;
        }
        if starter.services.is_empty() {
            starter.services.push(input::parse_service(init_prompts::DEFAULT_SERVICE)?);
        }

        let files = starter.render_files();
        if !self.force {
            init_files::ensure_absent(&self.into, files.iter().map(|(path, _)| &**path))?;
        }
        let notes = init_files::validate_files(&self.into, &files)?;
        let mut report = init_files::write_files(&self.into, &files)?;
        if starter.state != PACKAGED_STATE_DIR {
            report += &init_files::gitignore_state_dir(&self.into)?;
        }

        let row = |cluster: &InitCluster| {
            let location = match cluster.location {
                InitLocation::City(city) => format!("{} ({})", city.name, city.country()),
                InitLocation::Point(point) => format_point(point),
            };
            vec![cluster.key.clone(), location, format_count(cluster.nodes.len(), "node")]
        };
        let service_row = |service: &InitService| {
            let (kind, port) = starter.check_protocol(service);
            let path = service.path.as_deref().unwrap_or_default();
            vec![starter.service_fqdn(service), format!("health check {kind}:{port}{path}")]
        };
        let cluster_rows: Vec<_> = starter.clusters.iter().map(row).collect();
        let service_rows: Vec<_> = starter.services.iter().map(service_row).collect();
        for rows in [cluster_rows, service_rows] {
            report += "\n";
            report.extend(format_table(&rows, false).iter().map(|line| format!("  {line}\n")));
        }

        let zone = &starter.zone;
        let first_label = zone.split('.').next().unwrap_or_default();
        if let Some(service) =
            starter.services.iter().find(|service| service.name.eq_ignore_ascii_case(first_label))
            && starter.services.iter().all(|service| service.name != "@")
        {
            let name = starter.service_fqdn(service);
            report += &format!(
                "\nThe service is named {name}. To steer {zone} itself,\nrun this command again with `--service @` and `--force`.\n"
            );
        }
        for service in starter.services.iter().filter(|service| service.kind == "tcp") {
            let name = &service.name;
            let port = service.port;
            report += &format!(
                "\nThe `tcp` health check for `{name}` cannot detect a hung server. If port {port} serves \
                 HTTP, HTTPS or RTMP,\nspecify that protocol instead, as in `--service \
                 {name}=http:{port}`.\n"
            );
        }
        let has_hls = starter.services.iter().any(|service| service.kind == "hls");
        if has_hls
            && (starter.clusters.iter().any(|cluster| cluster.nodes.len() > 1) || starter.mixes_clusters())
        {
            report += "\nAn HLS player can switch nodes at any time, so the nodes that it can get must share one packager.\n\
                       See \"HLS caches\" in docs/media-servers.md, and mediamtx/hls-cache.conf in /usr/share/steerdns or packaging.\n";
        }
        if !notes.is_empty() {
            report += &format!("\n{}", render::render_diagnostics(&notes, render::DiagnosticFormat::Short));
        }
        Ok(report)
    }

    fn format_next_steps(&self, starter: &InitConfig) -> String {
        let serve = match self.into.join("steerdns.toml").to_string_lossy() {
            _ if starter.state == PACKAGED_STATE_DIR => "sudo systemctl restart steerdns".into(),
            _ if self.into == Path::new(".") => "steerdns serve".into(),
            config => format!("steerdns serve --config '{}'", config.replace('\'', r"'\''")),
        };
        let (address, port) = match (self.listen[0].ip(), self.listen[0].port()) {
            (IpAddr::V4(Ipv4Addr::UNSPECIFIED), port) => (Ipv4Addr::LOCALHOST.into(), port),
            (IpAddr::V6(Ipv6Addr::UNSPECIFIED), port) => (Ipv6Addr::LOCALHOST.into(), port),
            specific => specific,
        };
        let name = starter.service_fqdn(&starter.services[0]);
        let zone = &starter.zone;
        let parent = match zone.split_once('.') {
            Some((_, parent)) if parent.contains('.') => format!("the operator of {parent}"),
            _ => format!("the registrar of {zone}"),
        };

        let examples = match starter.nameservers.is_empty() {
            true => format!(
                ".\nThe addresses are placeholders; replace them with your nameservers' addresses, both \
                 in the records below and in zones/{zone}.zone"
            ),
            false => String::new(),
        };
        let records: String =
            starter.render_delegation().lines().map(|record| format!("  {record}\n")).collect();
        format!(
            "\nStart the server and send a test query from a simulated client in Kuala Lumpur:\n\n  {serve}\n  \
             dig @{address} -p {port} +short {name} +subnet=175.139.142.0/24\n\n\
             Once your nameservers are listening on port 53, ask {parent} to add these \
             records{examples}:\n\n{records}"
        )
    }
}
