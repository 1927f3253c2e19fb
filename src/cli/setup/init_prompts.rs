//! The interactive prompts of `steerdns init`.

use std::io::BufRead;

use steerdns_config::init::{InitCluster, InitConfig, InitLocation, input};

/// The default name of the steered service.
pub(crate) const DEFAULT_SERVICE: &str = "play";

/// Asks the user of `steerdns init` for each part of the `starter` configuration that is still empty, such as
/// the zone, clusters or service.
pub(crate) fn prompt_for_missing(starter: &mut InitConfig, input: &mut impl BufRead) -> Result<(), String> {
    if starter.zone.is_empty() {
        starter.zone =
            prompt_until_valid(input, "Zone to serve (such as live.example.com)", input::parse_host_name)?;
    }
    if starter.clusters.is_empty() {
        eprintln!("\nName each cluster after its city (such as Mumbai) or airport code (such as sin).");
        while let Some(cluster) = prompt_for_cluster(&starter.clusters, input)? {
            starter.clusters.push(cluster);
        }
    }
    if starter.services.is_empty() {
        let question =
            format!("\nService name (clients will query NAME.{}) [{DEFAULT_SERVICE}]", starter.zone);
        let name = prompt_until_valid(input, &question, |name| {
            input::parse_service(non_empty_or(name, DEFAULT_SERVICE))
        })?
        .name;
        let question =
            format!("Health check (such as http/healthz, https:8443/ok or rtmp) [{}]", input::DEFAULT_CHECK);
        let service = |check: &str| match check {
            "" => input::parse_service(&name),
            _ => input::parse_service(&format!("{name}={check}")),
        };
        starter.services.push(prompt_until_valid(input, &question, service)?);
    }
    if starter.nameservers.is_empty() {
        let question = "\nPublic IP addresses of your nameservers (leave empty to set them later)";
        starter.nameservers =
            prompt_until_valid(input, question, |text| input::parse_nameservers(text, &starter.zone))?;
    }
    eprintln!();
    Ok(())
}

/// Asks the user of `steerdns init` for the name, location and nodes of one more cluster, in addition to the
/// `existing` ones. Returns `None` when the user enters an empty name to finish.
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
    let Some((key, location)) = named else { return Ok(None) };
    let location = match location {
        Some(location) => location,
        None => prompt_until_valid(
            input,
            "  Location (city, airport code, or latitude,longitude)",
            input::parse_location,
        )?,
    };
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
        eprint!("{question}: ");
        let mut line = Vec::new();
        if !matches!(input.read_until(b'\n', &mut line), Ok(1..)) {
            eprintln!();
            return Err("unexpected end of input; no files were written".into());
        }
        match parse(String::from_utf8_lossy(&line).trim()) {
            Ok(value) => return Ok(value),
            Err(message) => eprintln!("  {message}"),
        }
    }
}

/// Returns the `answer` to a prompt, or `default` if it is empty.
fn non_empty_or<'t>(answer: &'t str, default: &'t str) -> &'t str {
    if answer.is_empty() { default } else { answer }
}
