//! The server's own DNS cookie secret, used when no secret file is configured. It persists across restarts.

use crate::state_writer::StateWriter;
use steerdns_config::server::ServerConfig;
use steerdns_core::dns::wire::cookie::{COOKIE_SECRET_LEN, CookieSecrets};
use steerdns_io::load::LoadedConfig;
use steerdns_io::state::{self, COOKIE_SECRET_FILE};

/// The server's own cookie secret. `None` means that no randomness was available, so cookies are disabled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalCookieSecret(Option<[u8; COOKIE_SECRET_LEN]>);

impl LocalCookieSecret {
    /// Reads this server's DNS cookie secret from the state directory, or generates one and persists it
    /// there.
    pub(crate) fn load_or_generate(config: &ServerConfig, state_writer: &StateWriter) -> LocalCookieSecret {
        if let Some(stored) = state::read_cookie_secret(&config.state) {
            return LocalCookieSecret(Some(stored));
        }
        let mut secret = [0; COOKIE_SECRET_LEN];
        if let Err(error) = getrandom::fill(&mut secret) {
            tracing::error!("DNS cookies are disabled because no random secret could be generated: {error}");
            return LocalCookieSecret(None);
        }
        // A failed write is retried until it succeeds.
        let _ = state_writer.write_blocking(COOKIE_SECRET_FILE, move |state_dir| {
            state::write_cookie_secret(state_dir, &secret)
        });
        LocalCookieSecret(Some(secret))
    }

    /// Installs this server's own DNS cookie secret in a loaded configuration that enables cookies but has no
    /// secret file.
    pub(crate) fn apply_to(&self, loaded: &mut LoadedConfig) {
        let cookies = &loaded.server.cookies;
        if cookies.enabled && cookies.secret_file.is_none() {
            loaded.plan.settings.cookies = CookieSecrets::new(self.0.into_iter().collect());
        }
    }
}
