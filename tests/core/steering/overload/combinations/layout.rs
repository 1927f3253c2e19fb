//! A deployment whose features are drawn from a seed.

use std::fmt::Write as _;
use std::net::IpAddr;

use steerdns_core::topology::cluster::IpFamily;

use super::reports::{LoadSource, Reporting};
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::MemoryFiles;

/// The key and the country of each site. Each country has a quarter of the IPv4 address space.
pub(super) const SITES: [(&str, &str); 4] = [("sin", "SG"), ("jkt", "ID"), ("bkk", "TH"), ("fra", "DE")];
pub(super) const SINGAPORE: usize = 0;
pub(super) const JAKARTA: usize = 1;
pub(super) const BANGKOK: usize = 2;
pub(super) const FRANKFURT: usize = 3;

#[derive(Debug)]
pub(super) struct Site {
    pub(super) nodes: usize,
    /// The viewers that fill one node.
    pub(super) capacity: f64,
    pub(super) min_nodes: usize,
    ramp_secs: usize,
}

#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) sites: Vec<Site>,
    pub(super) has_ipv6: bool,
    /// Whether `ingest` has its own cluster at each site.
    pub(super) has_roles: bool,
    pub(super) has_backup: bool,
    pub(super) has_spread: bool,
    pub(super) has_manual_failback: bool,
    /// Whether Indonesia prefers Singapore.
    pub(super) has_prefer: bool,
    /// Whether Thailand may use only Bangkok and Jakarta.
    pub(super) has_only: bool,
    /// Whether Frankfurt gets a tenth of the clients that no rule matches.
    pub(super) has_share: bool,
    /// The site whose last node is full at 70% of its configured capacity.
    pub(super) weak_site: Option<usize>,
    /// The highest load of a site at the start. The lowest is 30%.
    pub(super) max_load_percent: usize,
    /// The mean time between two connections of a viewer.
    pub(super) connection_secs: f64,
    pub(super) reporting: Reporting,
    /// The `demand` of each further service. They share one check, and have no viewers.
    pub(super) channels: Vec<f64>,
    pub(super) has_ingest_backup: bool,
    /// Whether `ingest` uses the check of `play`.
    pub(super) has_shared_check: bool,
    pub(super) is_balancing_off: bool,
}

impl Layout {
    /// Equal sites of four nodes, with the default `ramp` and no other feature.
    pub(super) fn uniform() -> Layout {
        let sites = SITES.map(|_| Site { nodes: 4, capacity: 100.0, min_nodes: 1, ramp_secs: 30 });
        Layout { sites: sites.into(), max_load_percent: 70, connection_secs: 10.0, ..Layout::default() }
    }

    pub(super) fn random(rng: &mut SeededRng) -> Layout {
        let mut sites = Vec::new();
        for _ in SITES {
            let nodes = 2 + rng.next_below(3);
            sites.push(Site {
                nodes,
                capacity: [100.0, 200.0, 400.0][rng.next_below(3)],
                min_nodes: if rng.next_bool(50) { nodes.min(3) } else { 1 },
                ramp_secs: [0, 30, 300][rng.next_below(3)],
            });
        }

        let has_backup = rng.next_bool(40);
        Layout {
            sites,
            has_ipv6: rng.next_bool(30),
            has_roles: rng.next_bool(30),
            has_backup,
            has_spread: !has_backup && rng.next_bool(30),
            has_manual_failback: rng.next_bool(15),
            has_prefer: rng.next_bool(40),
            has_only: rng.next_bool(30),
            has_share: rng.next_bool(20),
            weak_site: rng.next_bool(30).then(|| rng.next_below(SITES.len())),
            ..Layout::uniform()
        }
    }

    /// Also draws what can keep a cluster overloaded for minutes, such as long connections and slow reports.
    pub(super) fn random_wide(rng: &mut SeededRng) -> Layout {
        let mut layout = Layout::random(rng);
        for site in &mut layout.sites {
            site.nodes = [1, 2, 2, 2, 3, 3, 4, 5, 6, 7, 8][rng.next_below(11)];
            site.min_nodes = site.min_nodes.min(site.nodes);
        }

        let channel_count = if rng.next_bool(50) { 0 } else { rng.next_below(24) };
        Layout {
            max_load_percent: [50, 85][rng.next_below(2)],
            connection_secs: [10.0, 10.0, 30.0, 120.0, 600.0][rng.next_below(5)],
            reporting: Reporting::random(rng),
            channels: (0..channel_count).map(|_| [0.01, 1.0, 1.0, 3.0][rng.next_below(4)]).collect(),
            has_ingest_backup: rng.next_bool(50),
            has_shared_check: rng.next_bool(30),
            ..layout
        }
    }

    pub(super) fn families(&self) -> &'static [IpFamily] {
        if self.has_ipv6 { &[IpFamily::V4, IpFamily::V6] } else { &[IpFamily::V4] }
    }

    pub(super) fn to_files(&self) -> MemoryFiles {
        let mut files = MemoryFiles::default();
        files.insert(
            "steerdns.toml",
            "listen = ['127.0.0.1:5300']\n[geoip]\nbuiltin = 'countries'\ndatabases = ['nowhere.mmdb']\ngeofeeds = ['own.csv']\n",
        );
        for (index, (_, country)) in SITES.iter().enumerate() {
            files.append(
                "own.csv",
                &format!("{}.0.0.0/2,{country},,,\n2a0{index}::/16,{country},,,\n", 64 * index),
            );
        }

        files.insert(
            "zones/x.test.zone",
            "$TTL 300\n@ SOA ns1 hostmaster 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.253\n",
        );
        files.insert("zones/clusters.toml", &self.format_clusters());
        files.insert("zones/x.test.toml", &self.format_services());
        files
    }

    fn format_clusters(&self) -> String {
        let mut text = String::from(match self.reporting.source {
            LoadSource::Counter => {
                "[check.play]\nkind = 'http'\nload = { json = '/sent', max = 1, rate = true }\n"
            }
            LoadSource::Gauge | LoadSource::Push => "[check.play]\nkind = 'tcp'\nport = 80\n",
        });
        text += "[check.ingest]\nkind = 'tcp'\nport = 1935\n[check.channel]\nkind = 'tcp'\nport = 81\n";
        if self.is_balancing_off {
            text += "[balance]\nenabled = false\n";
        }

        for (index, (site, (key, _))) in self.sites.iter().zip(SITES).enumerate() {
            let Site { capacity, min_nodes, ramp_secs, .. } = site;
            writeln!(text, "[cluster.{key}]\nplace = '{key}'\ncapacity_per_node = {capacity}").unwrap();
            writeln!(text, "min_nodes = {min_nodes}\nramp = '{ramp_secs}s'").unwrap();
            if self.has_roles {
                text += "roles = ['edge', 'ingest']\n";
            }
            for node in 0..site.nodes {
                let addresses =
                    self.families().iter().map(|family| node_address(index, node, *family).to_string());
                writeln!(text, "node.{key}-{node} = {:?}", addresses.collect::<Vec<_>>()).unwrap();
            }
        }
        text
    }

    fn format_services(&self) -> String {
        let parts = [
            (true, "[service.play]\ncheck = 'play'"),
            (self.has_roles, "role = 'edge'"),
            (self.has_backup, "backup = 'backup'"),
            (self.has_spread, "spread_answers = 2"),
            (self.has_manual_failback, "failback = 'manual'"),
            (self.has_share, "share = { own = 90, fra = 10 }"),
            (self.has_prefer, "[[service.play.rule]]\nfrom = { country = ['ID'] }\nprefer = ['sin']"),
            (self.has_only, "[[service.play.rule]]\nfrom = { country = ['TH'] }\nonly = ['bkk', 'jkt']"),
            (true, "[service.ingest]\ndemand = 0.01"),
            (true, if self.has_shared_check { "check = 'play'" } else { "check = 'ingest'" }),
            (self.has_roles, "role = 'ingest'"),
            (self.has_ingest_backup, "backup = 'ingest-backup'"),
            (self.has_ingest_backup, "[[service.ingest.rule]]\nonly = ['sin', 'bkk', 'fra']"),
            (!self.has_ingest_backup, "[[service.ingest.rule]]\nonly = ['sin', 'fra']"),
        ];
        let present = parts.iter().filter(|(is_present, _)| *is_present);
        let mut text: String = present.map(|(_, text)| format!("{text}\n")).collect();

        for (number, demand) in self.channels.iter().enumerate() {
            writeln!(text, "[service.channel-{number}]\ncheck = 'channel'\ndemand = {demand}").unwrap();
            if self.has_roles {
                text += "role = 'edge'\n";
            }
        }
        text
    }
}

/// The last byte identifies the node in both families.
pub(super) fn node_address(site: usize, node: usize, family: IpFamily) -> IpAddr {
    let host = (10 * (site + 1) + node) as u8;
    match family {
        IpFamily::V4 => [192, 0, 2, host].into(),
        IpFamily::V6 => [0x2001, 0xdb8, 0, 0, 0, 0, 0, host.into()].into(),
    }
}
