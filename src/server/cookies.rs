//! The secret of DNS cookies where no file names one: this server's own, which survives a restart.

use super::keeping::Keeper;
use crate::dns::wire::cookie::{COOKIE_SECRET_LEN, CookieSecrets};
use crate::files::server::ServerConfig;
use crate::io::load::LoadedConfig;
use crate::io::state::{self, COOKIE_SECRET_FILE};

/// The server's own secret; `None`: there are no random numbers, and cookies are off.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnSecret(Option<[u8; COOKIE_SECRET_LEN]>);

impl OwnSecret {
    /// Reads the secret from the state directory, or makes one and has it written there.
    pub(super) fn new(server: &ServerConfig, keeper: &Keeper) -> OwnSecret {
        if let Some(kept) = state::read_cookie_secret(&server.state) {
            return OwnSecret(Some(kept));
        }
        let mut fresh = [0; COOKIE_SECRET_LEN];
        if let Err(error) = getrandom::fill(&mut fresh) {
            tracing::error!("DNS cookies are off: no random numbers: {error}");
            return OwnSecret(None);
        }
        let state = server.state.clone();
        // A write that fails is repeated until the disk takes it.
        let _ = keeper.wait(COOKIE_SECRET_FILE, move || {
            state::write_cookie_secret(&state, &fresh).map_err(|error| error.to_string())
        });
        OwnSecret(Some(fresh))
    }

    /// Adds the secret to the settings of files that turn cookies on and name no secret.
    pub(super) fn add_to(&self, loaded: &mut LoadedConfig) {
        let cookies = &loaded.server.cookies;
        if cookies.enabled && cookies.secret_file.is_none() {
            loaded.plan.settings.cookies = CookieSecrets::new(self.0.into_iter().collect());
        }
    }
}
