//! Converts the functions that LUA records call into sites and rules.

use std::net::IpAddr;

use super::check_options::LuaCheckOptions;
use super::conditions::{convert_condition, intersect_alternatives, parse_networks};
use super::lua::{LuaExpr, LuaStatement, parse_snippet};
use crate::checks::build_check;
use crate::http_checks;
use crate::merge::MAX_RULES;
use crate::model::{ImportedNode, ImportedProbe, ImportedRule, ImportedService, ImportedSite, add_node};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::VendorRecord;
use steerdns_config::zonefile::ttl::parse_seconds;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::CheckKind;
use steerdns_core::steering::rules::ClientMatch;

/// Converts a LUA or ALIAS record. Returns `None`, with a warning, if it cannot be imported.
pub(super) fn build_service(
    entry: &VendorRecord,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedService> {
    let owner = &entry.owner;
    let mut skip = |message: String, hint: &str| {
        diagnostics.push(Diagnostic::warning(entry.span.clone(), message).with_hint(hint).omitting(1));
        None
    };
    let own_ttl_secs = entry.ttl.as_ref().and_then(|ttl| parse_seconds(ttl).ok());
    let ttl_secs = own_ttl_secs.or(entry.default_ttl_secs).unwrap_or(3600);
    let service = |sites, rules| ImportedService {
        sites,
        rules,
        ..ImportedService::new(owner.clone(), ttl_secs, &entry.span)
    };

    if entry.type_name == "ALIAS" {
        let Some(target) = entry.fields.first().and_then(|name| Name::parse(name, None).ok()) else {
            return skip(
                format!("the target of the ALIAS record for `{owner}` is not a fully qualified domain name"),
                "the record is not imported; define the service manually",
            );
        };
        let nodes = vec![ImportedNode::from_hostname("1", target, entry.span.clone())];
        return Some(service(vec![ImportedSite { nodes, ..ImportedSite::default() }], Vec::new()));
    }

    let [record_type, snippet @ ..] = &entry.fields[..] else {
        return skip(format!("the LUA record for `{owner}` is incomplete"), "the record is not imported");
    };
    if !["A", "AAAA", "CNAME"].iter().any(|known| record_type.eq_ignore_ascii_case(known)) {
        let message =
            format!("cannot import the LUA record of type {} for `{owner}`", format_value(record_type));
        return skip(
            message,
            "only A, AAAA and CNAME records can be steered; add a static record to the zone file",
        );
    }

    let mut converter = LuaConverter {
        entry,
        sites: Vec::new(),
        rules: Vec::new(),
        diagnostics: Vec::new(),
        blocks_visited: 0,
    };
    let result = parse_snippet(&snippet.concat())
        .and_then(|statements| converter.convert_statements(&statements, None, &[ClientMatch::default()]));
    let LuaConverter { sites, mut rules, diagnostics: new_diagnostics, .. } = converter;
    if let Some(last) = rules.last_mut() {
        last.widen_default_route();
    }

    match result {
        Ok(_)
            if rules
                .iter()
                .flat_map(ImportedRule::site_indexes)
                .any(|site| !sites[site].nodes.is_empty()) =>
        {
            diagnostics.extend(new_diagnostics);
            Some(service(sites, rules))
        }
        Ok(_) => skip(
            format!("the LUA record for `{owner}` returns no addresses"),
            "the record is not imported; define the service manually",
        ),
        Err(message) => skip(
            format!("cannot import the LUA record for `{owner}`: {message}"),
            "define the service manually",
        ),
    }
}

/// Converts the statements of one LUA record into sites and rules.
struct LuaConverter<'e> {
    entry: &'e VendorRecord,
    sites: Vec<ImportedSite>,
    rules: Vec<ImportedRule>,
    diagnostics: Vec<Diagnostic>,
    /// The number of statement lists visited. Those after an `if` are visited again for some clients.
    blocks_visited: usize,
}

/// The statements that follow an `if`, linked to those that follow the enclosing `if`.
struct LuaContinuation<'s> {
    statements: &'s [LuaStatement],
    outer: Option<&'s LuaContinuation<'s>>,
}

impl LuaConverter<'_> {
    fn warn(&mut self, message: String, hint: &str) {
        self.diagnostics.push(Diagnostic::warning(self.entry.span.clone(), message).with_hint(hint));
    }

    /// Returns whether all clients in `client_matches` get an answer.
    ///
    /// Clients that match an `if` branch without a return skip the other branches. They continue with the
    /// statements after the `if`, then with `continuation`, the rest of the enclosing blocks.
    fn convert_statements(
        &mut self,
        statements: &[LuaStatement],
        continuation: Option<&LuaContinuation<'_>>,
        client_matches: &[ClientMatch],
    ) -> Result<bool, String> {
        self.blocks_visited += 1;
        if self.blocks_visited > MAX_RULES {
            return Err("the Lua code has too many conditions".into());
        }

        for (index, statement) in statements.iter().enumerate() {
            match statement {
                LuaStatement::Return(expr) => {
                    self.convert_return(expr, client_matches)?;
                    return Ok(true);
                }
                LuaStatement::If(arms) => {
                    let rest = LuaContinuation { statements: &statements[index + 1..], outer: continuation };
                    for (arm, (condition, statements)) in arms.iter().enumerate() {
                        let matched = match condition {
                            Some(condition) => {
                                let mut remarks = Vec::new();
                                let clients = convert_condition(condition, &mut remarks)?;
                                for remark in remarks {
                                    self.warn(remark, "as in PowerDNS, the comparison matches no clients");
                                }
                                intersect_alternatives(client_matches, &clients)
                            }
                            None => client_matches.to_vec(),
                        };
                        let is_answered = self.convert_statements(statements, Some(&rest), &matched)?;
                        if condition.is_none() && is_answered {
                            return Ok(true);
                        }
                        // After the last arm, the loop continues with the same statements for all clients.
                        if !is_answered && arm + 1 < arms.len() {
                            self.convert_continuation(&rest, &matched)?;
                        }
                    }
                }
            }
        }
        Ok(false)
    }

    /// Converts `rest` for the clients that matched a branch without a return, continuing in the enclosing
    /// blocks until all have an answer.
    fn convert_continuation(
        &mut self,
        rest: &LuaContinuation<'_>,
        client_matches: &[ClientMatch],
    ) -> Result<(), String> {
        let mut next = Some(rest);
        while let Some(LuaContinuation { statements, outer: continuation }) = next {
            next = if self.convert_statements(statements, *continuation, client_matches)? {
                None
            } else {
                *continuation
            };
        }
        Ok(())
    }

    fn convert_return(&mut self, expr: &LuaExpr, client_matches: &[ClientMatch]) -> Result<(), String> {
        if let LuaExpr::Call(name, arguments) = expr
            && name == "view"
        {
            let [LuaExpr::Table(pairs)] = &arguments[..] else {
                return Err("`view` must be called with one list".into());
            };
            for (_, pair) in pairs {
                let [(_, nets), (_, values)] = table_entries(pair) else {
                    return Err(
                        "each entry passed to `view` must contain a list of networks and a list of values"
                            .into(),
                    );
                };
                // PowerDNS answers with one of the values.
                self.convert_return(
                    &LuaExpr::Call("pickrandom".into(), vec![values.clone()]),
                    &intersect_alternatives(client_matches, &[parse_networks(nets)?]),
                )?;
            }
            return Ok(());
        }

        let sites = self.add_selection_sites(expr)?;
        if self.rules.len() + client_matches.len() > MAX_RULES {
            return Err("the Lua code has too many conditions".into());
        }
        let rule = |clients: &ClientMatch| ImportedRule {
            clients: clients.clone(),
            tiers: sites.clone(),
            ..ImportedRule::default()
        };
        self.rules.extend(client_matches.iter().map(rule));
        Ok(())
    }

    /// Adds the sites that an expression such as `pickclosest(…)` selects from, and returns their indexes in
    /// failover tiers.
    fn add_selection_sites(&mut self, expr: &LuaExpr) -> Result<Vec<Vec<usize>>, String> {
        let LuaExpr::Call(name, arguments) = expr else {
            return match expr {
                LuaExpr::Str(_) | LuaExpr::Table(_) => {
                    Ok(vec![vec![self.add_site(&collect_strings(expr)?, 0, &[])?]])
                }
                _ => Err("the Lua code returns a value of an unsupported type".into()),
            };
        };

        let argument = |index: usize| arguments.get(index).ok_or(format!("`{name}` is missing an argument"));
        let max_arguments = match name.as_str() {
            "ifportup" | "ifurlup" => 3,
            "pickrandomsample" => 2,
            _ => 1,
        };
        if arguments.len() > max_arguments {
            return Err(format!(
                "unsupported call of `{}` with {} arguments",
                format_value(name),
                arguments.len()
            ));
        }

        let site = match name.as_str() {
            "pickclosest" => {
                return Ok(vec![self.add_site_per_address(&collect_strings(argument(0)?)?, &[])?]);
            }
            "ifportup" | "ifurlup" => {
                return self.add_probed_sites(name, argument(0)?, argument(1)?, arguments.get(2));
            }
            "all" => self.add_site(&collect_strings(argument(0)?)?, 0, &[])?,
            "pickrandom" | "pickhashed" | "pickchashed" => {
                self.add_site(&collect_strings(argument(0)?)?, 1, &[])?
            }
            "pickrandomsample" => {
                let LuaExpr::Number(count) = argument(0)? else {
                    return Err("the first argument of `pickrandomsample` is not a number".into());
                };
                self.add_site(&collect_strings(argument(1)?)?, (*count as usize).max(1), &[])?
            }
            "pickwrandom" | "pickwhashed" | "pickwchashed" | "picknamehashed" => {
                self.add_weighted_site(argument(0)?)?
            }
            _ => return Err(format!("unsupported function `{}`", format_value(name))),
        };
        Ok(vec![vec![site]])
    }

    /// Parses an address, or a host name if the record's type is CNAME.
    fn parse_node(&self, number: u32, text: &str) -> Result<ImportedNode, String> {
        let name = number.to_string();
        if !self.entry.fields[0].eq_ignore_ascii_case("CNAME") {
            return text
                .parse()
                .map(|ip: IpAddr| ImportedNode::new(name, ip))
                .map_err(|_| format!("invalid IP address `{}`", format_value(text)));
        }
        let target = Name::parse(text, Some(&Name::root()))
            .map_err(|reason| format!("invalid hostname `{}` ({reason})", format_value(text)))?;
        Ok(ImportedNode::from_hostname(name, target, self.entry.span.clone()))
    }

    /// Returns the site's index. `max_answers` of 0 means all.
    fn add_site(
        &mut self,
        addresses: &[&str],
        max_answers: usize,
        probes: &[ImportedProbe],
    ) -> Result<usize, String> {
        let mut site = ImportedSite { probes: probes.to_vec(), max_answers, ..ImportedSite::default() };
        for (number, address) in (1..).zip(addresses) {
            add_node(&mut site.nodes, self.parse_node(number, address)?);
        }
        self.sites.push(site);
        Ok(self.sites.len() - 1)
    }

    /// Gives each address its own site, so that the nearest can be selected. Returns the sites' indexes.
    fn add_site_per_address(
        &mut self,
        addresses: &[&str],
        probes: &[ImportedProbe],
    ) -> Result<Vec<usize>, String> {
        addresses.iter().map(|address| self.add_site(&[address], 1, probes)).collect()
    }

    /// Adds a site from `{weight, address}` pairs that answers with one address, and returns its index.
    fn add_weighted_site(&mut self, values: &LuaExpr) -> Result<usize, String> {
        let mut site = ImportedSite { max_answers: 1, ..ImportedSite::default() };
        for (number, (_, pair)) in (1..).zip(table_entries(values)) {
            let [(_, LuaExpr::Number(weight)), (_, LuaExpr::Str(address))] = table_entries(pair) else {
                return Err("expected a list of pairs, each containing a weight and an address".into());
            };
            add_node(
                &mut site.nodes,
                ImportedNode { weight: *weight as u32, ..self.parse_node(number, address)? },
            );
        }
        self.sites.push(site);
        Ok(self.sites.len() - 1)
    }

    /// Converts `ifportup` or `ifurlup` (`name`), and returns the site indexes in failover tiers. The first
    /// group with a healthy address answers, with the addresses that `selector` picks.
    fn add_probed_sites(
        &mut self,
        name: &str,
        port_or_url: &LuaExpr,
        values: &LuaExpr,
        options: Option<&LuaExpr>,
    ) -> Result<Vec<Vec<usize>>, String> {
        if options.is_some_and(|options| !matches!(options, LuaExpr::Table(_))) {
            return Err(format!("the options of `{name}` are not a table of constants"));
        }
        let options = LuaCheckOptions::from_entries(options.map_or_default(table_entries));
        for unknown in &options.unknown_keys {
            let message = format!(
                "the LUA record for `{}` passes the unsupported option `{unknown}` to `{name}`",
                self.entry.owner
            );
            let hint = "the option is not imported; review the health check in zones/clusters.toml";
            self.warn(message, hint);
        }

        let (key, kind, port) = match port_or_url {
            LuaExpr::Number(port) if (1.0..=65_535.0).contains(port) => {
                (format!("tcp-{port}"), CheckKind::Tcp, *port as u16)
            }
            LuaExpr::Str(url) => {
                let (mut kind, port) =
                    http_checks::check_from_url(url, (options.status, options.status), options.body)
                        .ok_or(format!("invalid HTTP URL `{}`", format_value(url)))?;
                if let CheckKind::Http(http) | CheckKind::Https(http, _) = &mut kind {
                    http.headers = options.headers;
                }
                if http_checks::has_credentials(url) {
                    let message = format!("the credentials in the URL passed to `{name}` are not imported");
                    let hint = "add an `Authorization` header to the health check in zones/clusters.toml";
                    self.warn(message, hint);
                }
                (http_checks::check_name_from_url(url), kind, port)
            }
            _ => return Err(format!("`{name}` has an invalid port or URL")),
        };
        let check = build_check(&key, kind, port, (options.interval, options.timeout, options.fall));
        let detection_time = options.interval * options.failures + options.timeout;
        let probes = [ImportedProbe { check, span: self.entry.span.clone(), detection_time }];

        let is_grouped = table_entries(values).iter().any(|(_, value)| matches!(value, LuaExpr::Table(_)));
        let groups: Vec<&LuaExpr> = if is_grouped {
            table_entries(values).iter().map(|(_, group)| group).collect()
        } else {
            vec![values]
        };
        if let Some(selector) =
            options.backup_selector.filter(|selector| *selector != options.selector || groups.len() > 1)
        {
            let message = format!(
                "the LUA record for `{}` sets `backupSelector` to `{}`, which has no exact equivalent",
                self.entry.owner,
                format_value(selector)
            );
            let hint = "if all addresses are down, steerdns answers as if all were up; to change this, set \
                        `all_down` (see docs/routing.md)";
            self.warn(message, hint);
        }

        let groups = groups.into_iter().map(|group| match options.selector {
            "pickclosest" => self.add_site_per_address(&collect_strings(group)?, &probes),
            selector => {
                Ok(vec![self.add_site(&collect_strings(group)?, usize::from(selector != "all"), &probes)?])
            }
        });
        groups.collect()
    }
}

fn table_entries(expr: &LuaExpr) -> &[(Option<String>, LuaExpr)] {
    if let LuaExpr::Table(entries) = expr { entries } else { &[] }
}

/// Flattens lists at any depth. Fails on anything but strings, such as a call or an undefined variable.
fn collect_strings(expr: &LuaExpr) -> Result<Vec<&str>, String> {
    let strings = expr.flatten_lists().into_iter().map(|item| match item {
        LuaExpr::Str(text) => Ok(text.as_str()),
        _ => Err("expected a list that contains only constant strings".to_owned()),
    });
    strings.collect()
}
