//! The questions of `steerdns init` at a terminal.

use std::io::BufRead;

use crate::files::init::{InitCluster, InitConfig, InitLocation, input};

/// The steered name of an operator who names none.
pub(super) const USUAL_SERVICE: &str = "play";

/// Asks for each part of `starter` that is empty.
pub(super) fn ask(starter: &mut InitConfig, keyboard: &mut impl BufRead) -> Result<(), String> {
    if starter.zone.is_empty() {
        starter.zone = answer(
            keyboard,
            "The zone that steerdns will answer for, such as live.example.com",
            input::parse_host_name,
        )?;
    }
    if starter.clusters.is_empty() {
        eprintln!("\nName each cluster after its city or airport code, such as Mumbai or sin.");
        while let Some(cluster) = cluster(&starter.clusters, keyboard)? {
            starter.clusters.push(cluster);
        }
    }
    if starter.services.is_empty() {
        let question = format!("\nThe name before .{} that viewers ask for [{USUAL_SERVICE}]", starter.zone);
        let name = answer(keyboard, &question, |name| input::parse_service(or(name, USUAL_SERVICE)))?.name;
        let question = format!(
            "How its nodes are checked, such as http/healthz, https:8443/ok or rtmp [{}]",
            input::DEFAULT_CHECK
        );
        let service = |check: &str| match check {
            "" => input::parse_service(&name),
            _ => input::parse_service(&format!("{name}={check}")),
        };
        starter.services.push(answer(keyboard, &question, service)?);
    }
    if starter.nameservers.is_empty() {
        let question = "\nThe public addresses of the machines that will run steerdns [later]";
        starter.nameservers =
            answer(keyboard, question, |text| input::parse_nameservers(text, &starter.zone))?;
    }
    eprintln!();
    Ok(())
}

/// Asks for one more cluster; `None`: the operator has named all.
fn cluster(before: &[InitCluster], keyboard: &mut impl BufRead) -> Result<Option<InitCluster>, String> {
    let question = if before.is_empty() { "First cluster" } else { "Next cluster [no more]" };
    let named = answer(keyboard, question, |name| {
        if name.is_empty() {
            return if before.is_empty() {
                Err("a zone needs at least one cluster".into())
            } else {
                Ok(None)
            };
        }
        match input::parse_cluster_name(name)? {
            (key, _) if before.iter().any(|cluster| cluster.key == key) => {
                Err(format!("`{key}` is a cluster already"))
            }
            named => Ok(Some(named)),
        }
    })?;
    let Some((key, place)) = named else { return Ok(None) };
    let place = match place {
        Some(place) => place,
        None => answer(keyboard, "  Its city, airport code, or latitude,longitude", input::parse_location)?,
    };
    let city = match place {
        InitLocation::City(city) => format!(" in {} ({})", city.name, city.country()),
        InitLocation::Point(_) => String::new(),
    };
    let nodes = answer(keyboard, &format!("  The addresses of its nodes{city}"), input::parse_nodes)?;
    Ok(Some(InitCluster { key, location: place, nodes }))
}

/// Repeats a question until `read` accepts the answer.
fn answer<T>(
    keyboard: &mut impl BufRead,
    question: &str,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<T, String> {
    loop {
        eprint!("{question}: ");
        let mut line = Vec::new();
        if !matches!(keyboard.read_until(b'\n', &mut line), Ok(1..)) {
            eprintln!();
            return Err("the input has ended, and nothing was written".into());
        }
        match read(String::from_utf8_lossy(&line).trim()) {
            Ok(value) => return Ok(value),
            Err(what) => eprintln!("  {what}"),
        }
    }
}

fn or<'t>(answer: &'t str, usual: &'t str) -> &'t str {
    if answer.is_empty() { usual } else { answer }
}
