//! Determines this server's name in its fleet, and the credentials that prove it.

use std::path::Path;
use std::sync::Arc;

use steerdns_config::server::ServerConfig;
use steerdns_config::server::fleet::FleetConfig;
use steerdns_config::text::file_kind::FileKind;
use steerdns_config::text::wording::invalid_key_reason;
use steerdns_io::fleet::credentials::FleetCredentials;
use steerdns_io::load::disk::read_file;
use steerdns_io::notifier::SenderName;
use steerdns_io::state;

/// Returns this server's name in its fleet: the configured one, or else the first label of the hostname, in
/// lowercase. The `HOSTNAME` environment variable, which container runtimes set, takes precedence over the
/// system's hostname.
pub(crate) fn member_name(settings: &FleetConfig) -> Arc<str> {
    settings.name.clone().unwrap_or_else(|| {
        let from_env = std::env::var("HOSTNAME").ok().filter(|hostname| !hostname.is_empty());
        let hostname =
            from_env.unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into());
        hostname.trim().split('.').next().unwrap_or_default().to_ascii_lowercase().into()
    })
}

/// Returns this server's name in alerts: its `nsid`, or else its name in its fleet.
pub fn alert_server_name(config: &ServerConfig) -> SenderName {
    let (None, Some(fleet)) = (&config.nsid, &config.fleet) else {
        return SenderName { display: config.name(), key_prefix: config.name() };
    };

    // Stored incidents must resolve under their keys, which have the fleet name only with a shared CA key.
    let display = member_name(&fleet.value);
    let key_prefix = if fleet.value.ca_key_file.is_some() { Arc::clone(&display) } else { config.name() };
    SenderName { display, key_prefix }
}

/// With a shared CA key, issues and saves the credentials if necessary. An error says how to fix missing or
/// unusable ones.
pub(crate) fn load_credentials(state_dir: &Path, settings: &FleetConfig) -> Result<FleetCredentials, String> {
    let name = member_name(settings);
    if let Some(path) = &settings.ca_key_file {
        return issue_own_credentials(state_dir, &name, path);
    }
    require_name(read_credentials(state_dir)?, &name)
}

/// Returns a message if the stored credentials are for another name, so that the server cannot join its fleet.
pub fn find_name_mismatch(state_dir: &Path, settings: &FleetConfig) -> Option<String> {
    if settings.ca_key_file.is_some() {
        return None;
    }
    let credentials = read_credentials(state_dir).ok()?;
    require_name(credentials, &member_name(settings)).err()
}

fn require_name(credentials: FleetCredentials, name: &str) -> Result<FleetCredentials, String> {
    if *credentials.name != *name {
        return Err(format!(
            "the name in `[fleet]` is `{name}`, but the fleet certificate was issued to `{}`; correct the \
             name, or check that the state directory belongs to this nameserver",
            credentials.name
        ));
    }
    Ok(credentials)
}

/// Reuses the credentials in the state directory if they match `name` and the CA key, and otherwise saves new
/// ones there.
fn issue_own_credentials(
    state_dir: &Path,
    name: &str,
    ca_key_file: &Path,
) -> Result<FleetCredentials, String> {
    if let Some(problem) = invalid_key_reason(name) {
        return Err(format!("the hostname `{name}` {problem}; set `name` in `[fleet]` to a DNS label"));
    }
    let path = ca_key_file.display();
    let pem = read_file(ca_key_file).map_err(|error| format!("cannot read the CA key `{path}`: {error}"))?;
    let stored = read_credentials(state_dir).ok();
    let credentials =
        FleetCredentials::from_shared_ca_key(name, &String::from_utf8_lossy(&pem), stored.as_ref()).map_err(
            |reason| match FileKind::detect(&pem) {
                Some(kind) => format!("the CA key `{path}` {}", kind.error_message()),
                None => format!("cannot use the CA key `{path}`: {reason}"),
            },
        )?;
    if stored.as_ref() == Some(&credentials) {
        return Ok(credentials);
    }
    let file = state_dir.join(state::CREDENTIALS_FILE);
    if file.exists() {
        // The file may hold the only copy of another fleet's CA key.
        state::preserve_corrupt_file(&file)?;
    }
    let text = serde_json::to_string_pretty(&credentials).map_err(|error| error.to_string())?;
    state::write_credentials(state_dir, &text)
        .map_err(|error| format!("cannot write `{}`: {error}", file.display()))?;
    tracing::info!("issued a fleet certificate for {name} with the CA key `{path}`");
    Ok(credentials)
}

/// An error says how to fix missing or corrupt credentials.
pub fn read_credentials(state_dir: &Path) -> Result<FleetCredentials, String> {
    let text = state::read_credentials(state_dir)?;
    let missing = "no fleet certificate found; run `steerdns fleet init` to create a fleet, or \
        `steerdns fleet join` to join an existing fleet (get a token with `steerdns fleet add`)";
    let corrupt = |reason: String| {
        let path = state_dir.join(state::CREDENTIALS_FILE);
        format!(
            "{} is corrupt ({reason}); restore it from a backup, or rejoin with `steerdns fleet join`",
            path.display()
        )
    };
    let credentials: FleetCredentials =
        serde_json::from_str(&text.ok_or(missing)?).map_err(|error| corrupt(error.to_string()))?;
    credentials.signer().map_err(corrupt)?;
    Ok(credentials)
}
