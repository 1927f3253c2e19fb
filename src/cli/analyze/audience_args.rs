//! `--audience` of `drill` and `diff`.

use steerdns_config::clusters::capacity::parse_link_speed;
use steerdns_core::authority::impact::baseline::{EventAudience, ImpactBaseline};
use steerdns_core::authority::plan::Plan;
use steerdns_core::steering::market::Market;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::traffic::Traffic;

/// The largest plain amount.
const AMOUNT_MAX: f64 = 1e15;

#[derive(Debug, clap::Args)]
pub(crate) struct AudienceArgs {
    /// Predict an event with this traffic by country or subdivision, in the unit of the capacities, such as
    /// `ID=42G,IN-MH=6G`; it replaces the assumed load, unless --peak is given
    #[arg(long, value_name = "AMOUNTS", value_parser = parse_audience)]
    pub(crate) audience: Option<EventAudience>,
    /// Service that the audience watches [default: the one with the highest `demand`]
    #[arg(long, value_name = "NAME", requires = "audience")]
    service: Option<String>,
}

impl AudienceArgs {
    /// Does nothing without --audience. `plan` is that of `baseline`.
    pub(crate) fn add_to<'s>(
        &self,
        baseline: &mut ImpactBaseline<'s>,
        plan: &'s Plan,
        locations: &LocationTable,
    ) -> Result<(), String> {
        let Some(audience) = &self.audience else { return Ok(()) };
        let route = audience.find_route(plan, self.service.as_deref());
        let result = route.and_then(|route| baseline.add_audience(audience, route, locations));
        result.map_err(|reason| format!("cannot simulate the audience: {reason}"))
    }
}

fn parse_audience(text: &str) -> Result<EventAudience, String> {
    let mut markets: Vec<(Market, Traffic)> = Vec::new();
    for item in text.split([',', ';']).map(str::trim).filter(|item| !item.is_empty()) {
        let (code, amount) = item.split_once('=').ok_or_else(|| {
            format!(
                "`{item}` is not like `ID=42G`; separate countries with commas, and use none within a number"
            )
        })?;

        let key = if code.contains('-') { "subdivision" } else { "country" };
        let market: Market = format!("{key}:{code}").parse().map_err(|_| {
            format!("`{code}` is not the code of a country or subdivision, such as `ID` or `IN-MH`")
        })?;
        let traffic = parse_amount(amount.trim())
            .ok_or_else(|| format!("`{amount}` is neither a speed, such as `42G`, nor a positive number"))?;

        if markets.iter().any(|(other, _)| *other == market) {
            return Err(format!("`{code}` is listed twice"));
        }
        if markets.iter().any(|(_, other)| other.is_speed != traffic.is_speed) {
            return Err(
                "the amounts mix speeds and plain numbers; use the unit of the capacities for all".into()
            );
        }
        markets.push((market, traffic));
    }

    if markets.is_empty() {
        Err("expected a list such as `ID=42G,VN=22G`".into())
    } else {
        Ok(EventAudience { markets })
    }
}

fn parse_amount(text: &str) -> Option<Traffic> {
    match text.parse::<f64>() {
        Ok(amount) => (amount > 0.0 && amount <= AMOUNT_MAX).then_some(Traffic { amount, is_speed: false }),
        Err(_) => Some(Traffic { amount: parse_link_speed(text)? as f64, is_speed: true }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_give_the_same_audience() {
        let audience = parse_audience("ID=42G,IN-MH=500M").unwrap();
        assert_eq!(audience.total(), Traffic { amount: 42_500.0, is_speed: true });
        assert_eq!(parse_audience("id = 42 Gbit/s; in-mh=0.5Gbps,"), Ok(audience));
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, cause) in [
            ("ID=42,000", "within a number"),
            ("Indonesia=4G", "code of a country"),
            ("ID=4GB", "neither a speed"),
            ("ID=NaN", "neither a speed"),
            ("ID=-4", "neither a speed"),
            ("ID=4G,id=2G", "twice"),
            ("ID=4G,VN=2000", "mix"),
            ("", "expected a list"),
        ] {
            assert!(parse_audience(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
