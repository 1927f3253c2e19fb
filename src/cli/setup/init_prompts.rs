//! The interactive prompts of `steerdns init`.

use std::io::BufRead;

use crate::cli::{print_stderr, print_stderr_line};
use steerdns_config::init::{InitCluster, InitConfig, InitLocation, InitService, input};
use steerdns_core::topology::geo::places::PlaceMatch;

pub(crate) const DEFAULT_SERVICE: &str = "play";

pub(crate) fn prompt_for_missing(starter: &mut InitConfig, input: &mut impl BufRead) -> Result<(), String> {
    if starter.zone.is_empty() {
        starter.zone =
            prompt_until_valid(input, "Zone to serve (such as live.example.com)", input::parse_host_name)?;
    }
    if starter.clusters.is_empty() {
        print_stderr_line(
            "\nName each cluster after its city (such as Mumbai), airport code (such as sin) or cloud region.",
        );
        while let Some(cluster) = prompt_for_cluster(&starter.clusters, input)? {
            starter.clusters.push(cluster);
        }
    }
    if starter.services.is_empty() {
        let question =
            format!("\nService name (clients will query NAME.{}) [{DEFAULT_SERVICE}]", starter.zone);
        let services = prompt_until_valid(input, &question, |names| {
            input::parse_services(non_empty_or(names, DEFAULT_SERVICE))
        })?;
        for service in services {
            starter.services.extend(prompt_for_check(service, input)?);
        }
    }
    if starter.nameservers.is_empty() {
        let question = "\nPublic IP addresses of your nameservers (leave empty to set them later)";
        starter.nameservers =
            prompt_until_valid(input, question, |text| input::parse_nameservers(text, &starter.zone))?;
    }
    print_stderr_line("");
    Ok(())
}

/// Returns `service` with a check, followed by any further services that the answer lists.
fn prompt_for_check(service: InitService, input: &mut impl BufRead) -> Result<Vec<InitService>, String> {
    if !service.has_default_check {
        return Ok(vec![service]);
    }
    let name = &service.name;
    let default = input::DEFAULT_CHECK;
    let question =
        format!("Health check for {name} (such as http/healthz, https:8443/ok or rtmp) [{default}]");
    prompt_until_valid(input, &question, |check| match check {
        "" => Ok(vec![service.clone()]),
        _ => input::parse_services(&format!("{name}={check}")),
    })
}

/// Prompts unless `place`, the result of looking up the cluster's name, is exactly one city.
fn prompt_for_location(place: &PlaceMatch, input: &mut impl BufRead) -> Result<InitLocation, String> {
    if let PlaceMatch::Found(city) = *place {
        return Ok(InitLocation::City(city));
    }
    let candidates = place.candidates();
    for (number, city) in (1..).zip(&candidates) {
        print_stderr_line(format_args!("  {number}) {} ({})", city.name, city.country()));
    }
    let listed = if candidates.is_empty() { "" } else { "number from the list, " };
    let question = format!("  Location ({listed}city, airport code, cloud region, or latitude,longitude)");
    prompt_until_valid(input, &question, |answer| {
        let chosen = answer.parse::<usize>().ok().and_then(|number| candidates.get(number.checked_sub(1)?));
        chosen.map_or_else(|| input::parse_location(answer), |&city| Ok(InitLocation::City(city)))
    })
}

/// Returns `None` when the user enters an empty name to finish.
fn prompt_for_cluster(
    existing: &[InitCluster],
    input: &mut impl BufRead,
) -> Result<Option<InitCluster>, String> {
    let question = if existing.is_empty() { "First cluster" } else { "Next cluster (leave empty to finish)" };
    let named = prompt_until_valid(input, question, |name| {
        if name.is_empty() {
            return if existing.is_empty() {
                Err("at least one cluster is required".into())
            } else {
                Ok(None)
            };
        }
        match input::parse_cluster_name(name)? {
            (key, _) if existing.iter().any(|cluster| cluster.key == key) => {
                Err(format!("cluster `{key}` already exists"))
            }
            named => Ok(Some(named)),
        }
    })?;
    let Some((key, place)) = named else { return Ok(None) };
    let location = prompt_for_location(&place, input)?;
    let city = match location {
        InitLocation::City(city) => format!(" in {} ({})", city.name, city.country()),
        InitLocation::Point(_) => String::new(),
    };
    let nodes = prompt_until_valid(input, &format!("  IP addresses of the nodes{city}"), input::parse_nodes)?;
    Ok(Some(InitCluster { key, location, nodes }))
}

/// Repeats `question` until `parse` accepts the answer. Fails at the end of input.
fn prompt_until_valid<T>(
    input: &mut impl BufRead,
    question: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<T, String> {
    loop {
        print_stderr(format_args!("{question}: "));
        let mut line = Vec::new();
        if !matches!(input.read_until(b'\n', &mut line), Ok(1..)) {
            print_stderr_line("");
            return Err("unexpected end of input; no files were written".into());
        }
        match parse(String::from_utf8_lossy(&line).trim()) {
            Ok(value) => return Ok(value),
            Err(message) => print_stderr_line(format_args!("  {message}")),
        }
    }
}

fn non_empty_or<'t>(answer: &'t str, default: &'t str) -> &'t str {
    if answer.is_empty() { default } else { answer }
}
