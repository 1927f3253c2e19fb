//! Conditions of LUA records, and the clients that meet them.

use super::lua::Expr;
use super::record::texts;
use crate::files::import::choice::{RULES_MAX, common};
use crate::places::geo::countries;
use crate::places::geo::location::{Continent, Country, Prefix};
use crate::steering::rules::ClientMatch;

/// The clients that meet a condition: each matches one of these.
pub(super) fn conditions(expr: &Expr) -> Result<Vec<ClientMatch>, String> {
    let (name, values) = match expr {
        Expr::Either(one, other) => return Ok([conditions(one)?, conditions(other)?].concat()),
        Expr::Both(one, other) => return Ok(both(&conditions(one)?, &conditions(other)?)),
        Expr::Equal(call, value) => match &**call {
            Expr::Call(name, _) => (name.trim_end_matches("Code"), &**value),
            _ => return Err("a comparison".into()),
        },
        Expr::Call(name, arguments) => (name.as_str(), arguments.first().ok_or(format!("`{name}()`"))?),
        _ => return Err("a condition".into()),
    };
    let texts = texts(values);
    let unknown = || format!("`{name}` of {}", texts.join(", "));
    let mut from = ClientMatch::default();
    match name {
        "country" => {
            let country = |code: &&str| Country::parse(code).filter(countries::is_known_country);
            from.countries = texts.iter().map(country).collect::<Option<_>>().ok_or_else(unknown)?;
        }
        "continent" => {
            from.continents =
                texts.iter().map(|code| Continent::parse(code)).collect::<Option<_>>().ok_or_else(unknown)?;
        }
        "netmask" => from = within(&texts)?,
        "asnum" => from.asns = numbers(values),
        _ => return Err(format!("`{name}`")),
    }
    let is_nobody = texts.is_empty() && from.asns.is_empty();
    if is_nobody { Err(unknown()) } else { Ok(vec![from]) }
}

fn numbers(expr: &Expr) -> Vec<u32> {
    match expr {
        Expr::Number(number) => vec![*number as u32],
        Expr::Table(entries) => entries.iter().flat_map(|(_, value)| numbers(value)).collect(),
        _ => Vec::new(),
    }
}

/// The clients that match one of `ones` and one of `others`.
pub(super) fn both(ones: &[ClientMatch], others: &[ClientMatch]) -> Vec<ClientMatch> {
    let pairs = ones.iter().flat_map(|one| others.iter().map(move |other| (one, other))).take(RULES_MAX + 1);
    pairs.filter_map(|(one, other)| common(one, other)).collect()
}

/// The clients in these networks: everybody, if the prefix length of one is 0.
pub(super) fn within(nets: &[&str]) -> Result<ClientMatch, String> {
    let prefix = |net: &&str| Prefix::parse(net).ok_or(format!("`{net}` is no network"));
    let prefixes: Vec<Prefix> = nets.iter().map(prefix).collect::<Result<_, _>>()?;
    let is_everybody = prefixes.iter().any(|prefix| prefix.prefix_len() == 0);
    Ok(if is_everybody { ClientMatch::default() } else { ClientMatch { prefixes, ..ClientMatch::default() } })
}
