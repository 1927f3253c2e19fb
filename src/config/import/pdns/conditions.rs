//! Converts the conditions in LUA records into client matches.

use super::lua::LuaExpr;
use super::lua_record::collect_strings;
use crate::import::merge::{MAX_RULES, intersect_clients};
use crate::text::wording::format_value;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, Prefix};

/// Converts the condition of an `if` in a PowerDNS LUA record, such as `country('DE')`, into client matches.
/// A client satisfies the condition by matching any of them. The error names the unsupported construct.
pub(super) fn convert_condition(expr: &LuaExpr) -> Result<Vec<ClientMatch>, String> {
    let (name, values) = match expr {
        LuaExpr::Or(first, second) => {
            return Ok([convert_condition(first)?, convert_condition(second)?].concat());
        }
        LuaExpr::And(first, second) => {
            return Ok(intersect_alternatives(&convert_condition(first)?, &convert_condition(second)?));
        }
        LuaExpr::Equal(call, value) => match &**call {
            LuaExpr::Call(name, _) => (name.trim_end_matches("Code"), &**value),
            _ => return Err("unsupported comparison".into()),
        },
        LuaExpr::Call(name, arguments) => (
            name.as_str(),
            arguments.first().ok_or(format!("unsupported condition `{}()`", format_value(name)))?,
        ),
        _ => return Err("unsupported condition".into()),
    };
    let texts = collect_strings(values);
    let unknown = || match texts.is_empty() {
        true => format!("invalid argument for `{name}`"),
        false => format!("invalid argument `{}` for `{name}`", format_value(&texts.join(", "))),
    };
    let mut clients = ClientMatch::default();
    match name {
        "country" => {
            let country = |code: &&str| Country::parse(code).filter(countries::is_known_country);
            clients.countries = texts.iter().map(country).collect::<Option<_>>().ok_or_else(unknown)?;
        }
        "continent" => {
            clients.continents =
                texts.iter().map(|code| Continent::parse(code)).collect::<Option<_>>().ok_or_else(unknown)?;
        }
        "netmask" => clients = parse_networks(&texts)?,
        "asnum" => clients.asns = collect_numbers(values),
        _ => return Err(format!("unsupported function `{}`", format_value(name))),
    }
    let matches_none = texts.is_empty() && clients.asns.is_empty();
    if matches_none { Err(unknown()) } else { Ok(vec![clients]) }
}

/// Returns the value of a Lua number literal, or all numbers in a Lua table at any depth.
fn collect_numbers(expr: &LuaExpr) -> Vec<u32> {
    match expr {
        LuaExpr::Number(number) => vec![*number as u32],
        LuaExpr::Table(entries) => entries.iter().flat_map(|(_, value)| collect_numbers(value)).collect(),
        _ => Vec::new(),
    }
}

/// Returns the AND of two conditions on clients, each a list of alternatives: the non-empty intersections of
/// a match in `left` with a match in `right`.
pub(super) fn intersect_alternatives(left: &[ClientMatch], right: &[ClientMatch]) -> Vec<ClientMatch> {
    let pairs =
        left.iter().flat_map(|first| right.iter().map(move |second| (first, second))).take(MAX_RULES + 1);
    pairs.filter_map(|(first, second)| intersect_clients(first, second)).collect()
}

/// Parses `nets`, network prefixes from a PowerDNS LUA record, into a condition that matches the clients in
/// any of them. A prefix length of 0 matches all clients. Fails if a prefix is invalid.
pub(super) fn parse_networks(nets: &[&str]) -> Result<ClientMatch, String> {
    let prefix = |net: &&str| Prefix::parse(net).ok_or(format!("invalid network `{}`", format_value(net)));
    let prefixes: Vec<Prefix> = nets.iter().map(prefix).collect::<Result<_, _>>()?;
    let matches_all = prefixes.iter().any(|prefix| prefix.prefix_len() == 0);
    Ok(if matches_all { ClientMatch::default() } else { ClientMatch { prefixes, ..ClientMatch::default() } })
}
