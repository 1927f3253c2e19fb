//! LUA records: the functions that they call, as sites and rules.

use std::net::IpAddr;

use super::conditions::{both, conditions, within};
use super::lua::{Expr, Step, parse};
use super::options::Options;
use crate::dns::wire::name::Name;
use crate::files::import::checks::check;
use crate::files::import::choice::RULES_MAX;
use crate::files::import::draft::{Node, Probe, Rule, Service, Site, add};
use crate::files::import::web;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::files::zone::Foreign;
use crate::files::zone::ttl::seconds;
use crate::health::check::CheckKind;
use crate::steering::rules::ClientMatch;

/// The service for a LUA record or an ALIAS. `None`, with a remark: it cannot be carried over.
pub(super) fn service(entry: &Foreign, remarks: &mut Vec<Issue>) -> Option<Service> {
    let owner = &entry.owner;
    let mut lost = |what: String, remedy: &str| {
        remarks.push(Issue::warning(entry.at.clone(), what).remedy(remedy));
        None
    };
    let service = |sites, rules| Service {
        owner: owner.clone(),
        at: entry.at.clone(),
        policy: owner.to_string().split('.').next().unwrap_or_default().into(),
        ttl_s: entry.ttl.as_ref().and_then(|ttl| seconds(ttl).ok()).or(entry.default_ttl_s).unwrap_or(3600),
        ecs: true,
        sites,
        rules,
    };
    if entry.word == "ALIAS" {
        let Some(target) = entry.fields.first().and_then(|name| Name::parse(name, None).ok()) else {
            return lost(
                format!("the ALIAS of `{owner}` is no whole name"),
                "left out: write its service by hand",
            );
        };
        let nodes = vec![Node::of_name("1", target, entry.at.clone())];
        return Some(service(vec![Site { nodes, ..Site::default() }], Vec::new()));
    }
    let [kind, snippet @ ..] = &entry.fields[..] else {
        return lost(format!("the LUA of `{owner}` ends early"), "left out");
    };
    if !["A", "AAAA", "CNAME"].iter().any(|known| kind.eq_ignore_ascii_case(known)) {
        let what = format!("`{owner}` makes up a {} by a program", shown(kind));
        return lost(what, "left out: write the record into the zone, the same for all");
    }
    let mut reader = Reader { entry, sites: Vec::new(), rules: Vec::new(), remarks: Vec::new(), looks: 0 };
    let read =
        parse(&snippet.concat()).and_then(|steps| reader.steps(&steps, None, &[ClientMatch::default()]));
    let Reader { sites, rules, remarks: found, .. } = reader;
    match read {
        Ok(_) if sites.iter().any(|site| !site.nodes.is_empty()) => {
            remarks.extend(found);
            Some(service(sites, rules))
        }
        Ok(_) => {
            lost(format!("the LUA of `{owner}` names no addresses"), "left out: write the service by hand")
        }
        Err(what) => lost(
            format!("the LUA of `{owner}` is not understood: {}", shown(&what)),
            "left out: write the service by hand",
        ),
    }
}

struct Reader<'e> {
    entry: &'e Foreign,
    sites: Vec<Site>,
    rules: Vec<Rule>,
    remarks: Vec<Issue>,
    /// How many lists of statements were read, since those behind an `if` are read again for some clients.
    looks: usize,
}

/// The statements that follow an `if`, and those that follow the `if` around it.
struct After<'s> {
    steps: &'s [Step],
    after: Option<&'s After<'s>>,
}

impl Reader<'_> {
    /// Adds what statements return to the clients that match one of `froms`. Returns whether all of these clients get
    /// an answer. Clients whom an `if` matches without an answer skip its other branches, and go on with the statements
    /// that follow it, then with `after`.
    fn steps(
        &mut self,
        steps: &[Step],
        after: Option<&After<'_>>,
        froms: &[ClientMatch],
    ) -> Result<bool, String> {
        self.looks += 1;
        if self.looks > RULES_MAX {
            return Err("too many conditions".into());
        }
        for (at, step) in steps.iter().enumerate() {
            match step {
                Step::Return(expr) => {
                    self.answer(expr, froms)?;
                    return Ok(true);
                }
                Step::If(arms) => {
                    let rest = After { steps: &steps[at + 1..], after };
                    for (arm, (condition, steps)) in arms.iter().enumerate() {
                        let met = match condition {
                            Some(condition) => both(froms, &conditions(condition)?),
                            None => froms.to_vec(),
                        };
                        let is_answered = self.steps(steps, Some(&rest), &met)?;
                        if condition.is_none() && is_answered {
                            return Ok(true);
                        }
                        // After the last arm, the loop goes on to the same statements for all clients.
                        if !is_answered && arm + 1 < arms.len() {
                            self.go_on(&rest, &met)?;
                        }
                    }
                }
            }
        }
        Ok(false)
    }

    /// Adds what the statements behind an `if` return to the clients whom it matched without an answer, until all of them have one.
    fn go_on(&mut self, rest: &After<'_>, froms: &[ClientMatch]) -> Result<(), String> {
        let mut next = Some(rest);
        while let Some(After { steps, after }) = next {
            next = if self.steps(steps, *after, froms)? { None } else { *after };
        }
        Ok(())
    }

    /// Adds what an expression returns to the clients that match one of `froms`.
    fn answer(&mut self, expr: &Expr, froms: &[ClientMatch]) -> Result<(), String> {
        if let Expr::Call(name, arguments) = expr
            && name == "view"
        {
            for (_, pair) in arguments.first().map(entries).unwrap_or_default() {
                let [(_, nets), (_, values)] = entries(pair) else {
                    return Err("a view of other than pairs".into());
                };
                self.answer(values, &both(froms, &[within(&texts(nets))?]))?;
            }
            return Ok(());
        }
        let sites = self.picked(expr)?;
        if self.rules.len() + froms.len() > RULES_MAX {
            return Err("too many conditions".into());
        }
        let rule = |from: &ClientMatch| Rule { from: from.clone(), sites: sites.clone(), ..Rule::default() };
        self.rules.extend(froms.iter().map(rule));
        Ok(())
    }

    /// Adds the sites that an expression picks from. They are returned in groups: the first group with a site that is up answers, and of a
    /// group the nearest site.
    fn picked(&mut self, expr: &Expr) -> Result<Vec<Vec<usize>>, String> {
        let Expr::Call(name, arguments) = expr else {
            return match expr {
                Expr::Text(_) | Expr::Table(_) => Ok(vec![vec![self.site(&texts(expr), 0, &[])?]]),
                _ => Err("what is returned".into()),
            };
        };
        let values = |at: usize| arguments.get(at).ok_or(format!("`{name}` without addresses"));
        let site = match name.as_str() {
            "pickclosest" => return Ok(vec![self.each(&texts(values(0)?), &[])?]),
            "ifportup" | "ifurlup" => return self.probed(name, values(0)?, values(1)?, arguments.get(2)),
            "all" => self.site(&texts(values(0)?), 0, &[])?,
            "pickrandom" | "pickhashed" | "pickchashed" => self.site(&texts(values(0)?), 1, &[])?,
            "pickrandomsample" => {
                let count = if let Expr::Number(count) = values(0)? { *count as usize } else { 1 };
                self.site(&texts(values(1)?), count.max(1), &[])?
            }
            "pickwrandom" | "pickwhashed" | "pickwchashed" | "picknamehashed" => self.weighted(values(0)?)?,
            _ => return Err(format!("`{name}`")),
        };
        Ok(vec![vec![site]])
    }

    /// The node of an address; in a record that answers CNAME, of a name.
    fn node(&self, at: u32, text: &str) -> Result<Node, String> {
        let name = at.to_string();
        if !self.entry.fields[0].eq_ignore_ascii_case("CNAME") {
            return text
                .parse()
                .map(|ip: IpAddr| Node::new(name, ip))
                .map_err(|_| format!("`{text}` is no address"));
        }
        let target = Name::parse(text, Some(&Name::root())).map_err(|why| format!("`{text}`: {why}"))?;
        Ok(Node::of_name(name, target, self.entry.at.clone()))
    }

    /// Adds one site with all these addresses. An answer has `answers` of them; 0: all.
    fn site(&mut self, addresses: &[&str], answers: usize, probes: &[Probe]) -> Result<usize, String> {
        let mut site = Site { probes: probes.to_vec(), answers, ..Site::default() };
        for (at, address) in (1..).zip(addresses) {
            add(&mut site.nodes, self.node(at, address)?);
        }
        self.sites.push(site);
        Ok(self.sites.len() - 1)
    }

    /// Adds a site for each address, so that the nearest one can answer.
    fn each(&mut self, addresses: &[&str], probes: &[Probe]) -> Result<Vec<usize>, String> {
        addresses.iter().map(|address| self.site(&[address], 1, probes)).collect()
    }

    fn weighted(&mut self, values: &Expr) -> Result<usize, String> {
        let mut site = Site { answers: 1, ..Site::default() };
        for (at, (_, pair)) in (1..).zip(entries(values)) {
            let [(_, Expr::Number(weight)), (_, Expr::Text(address))] = entries(pair) else {
                return Err("weights without addresses".into());
            };
            add(&mut site.nodes, Node { weight: *weight as u32, ..self.node(at, address)? });
        }
        self.sites.push(site);
        Ok(self.sites.len() - 1)
    }

    /// `ifportup(port, …)` and `ifurlup(url, …)`: the first group with an address that is up answers, with what the selector picks from it.
    fn probed(
        &mut self,
        name: &str,
        what: &Expr,
        values: &Expr,
        options: Option<&Expr>,
    ) -> Result<Vec<Vec<usize>>, String> {
        let options = Options::read(options.map(entries).unwrap_or_default());
        for unknown in &options.unknown {
            let what = format!("`{name}` of `{}` has the option `{unknown}`", self.entry.owner);
            let remedy = "it is not carried over: look at its check in zones/clusters.toml";
            self.remarks.push(Issue::warning(self.entry.at.clone(), what).remedy(remedy));
        }
        let (key, kind, port) = match what {
            Expr::Number(port) if (1.0..=65_535.0).contains(port) => {
                (format!("tcp-{port}"), CheckKind::Tcp, *port as u16)
            }
            Expr::Text(url) => {
                let (mut kind, port) = web::check(url, (options.status, options.status), options.body)
                    .ok_or(format!("`{url}`"))?;
                if let CheckKind::Http(http) | CheckKind::Https(http, _) = &mut kind {
                    http.headers = options.headers;
                }
                if web::has_credentials(url) {
                    let what = format!("the credentials in the URL of `{name}` are not imported");
                    let remedy = "add an `Authorization` header to its check in zones/clusters.toml";
                    self.remarks.push(Issue::warning(self.entry.at.clone(), what).remedy(remedy));
                }
                (web::called(url), kind, port)
            }
            _ => return Err(format!("what `{name}` asks")),
        };
        let check = check(&key, kind, port, (options.interval, options.timeout, options.fall));
        let unseen = options.interval * options.failures + options.timeout;
        let probes = [Probe { check, at: self.entry.at.clone(), unseen }];
        let is_grouped = entries(values).iter().any(|(_, value)| matches!(value, Expr::Table(_)));
        let groups: Vec<&Expr> =
            if is_grouped { entries(values).iter().map(|(_, group)| group).collect() } else { vec![values] };
        let groups = groups.into_iter().map(|group| match options.selector {
            "pickclosest" => self.each(&texts(group), &probes),
            selector => Ok(vec![self.site(&texts(group), usize::from(selector != "all"), &probes)?]),
        });
        groups.collect()
    }
}

fn entries(expr: &Expr) -> &[(Option<String>, Expr)] {
    if let Expr::Table(entries) = expr { entries } else { &[] }
}

/// The text, or the texts of a table.
pub(super) fn texts(expr: &Expr) -> Vec<&str> {
    match expr {
        Expr::Text(text) => vec![text],
        Expr::Table(entries) => entries.iter().flat_map(|(_, value)| texts(value)).collect(),
        _ => Vec::new(),
    }
}
