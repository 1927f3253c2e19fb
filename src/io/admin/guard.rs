//! Checks tokens at the admin listener, and bounds what wrong ones cost.
//!
//! The right token is accepted however many wrong ones came from the same address: behind a proxy, that is everybody's address, and strangers
//! would lock operators out. A token has 16 characters or more, so a limit on tries is not what keeps it from being guessed.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::{StatusCode, header};

use super::problem::Problem;
use crate::base::lock::lock_ignore_poison;
use crate::serving::plan::access::{AdminAccess, AdminRole};

/// How many wrong tokens a client may send at once. Further ones get status 429, and are neither counted nor logged.
const WRONG_MAX: u32 = 20;
/// How long a client that has no try left waits for one more.
const ONE_MORE: Duration = Duration::from_secs(6);
/// How many clients are counted one by one. All others are counted as one client.
const CLIENTS_MAX: usize = 1024;
/// How often wrong tokens are reported.
const TELL: Duration = Duration::from_secs(10);

/// A report of wrong tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Misuse {
    /// The client that sent the last wrong token.
    pub from: IpAddr,
    /// The role that the request needed.
    pub wanted: AdminRole,
    /// The number of wrong tokens since the last report, the last one included.
    pub times: u64,
    /// Whether this client has no try left, so that its next wrong tokens are neither counted nor logged for a while.
    pub is_out: bool,
}

/// Checks the tokens of requests.
pub struct Guard {
    access: Box<dyn Fn() -> Arc<AdminAccess> + Send + Sync>,
    misused: Box<dyn Fn(Misuse) + Send + Sync>,
    wrong: Mutex<Wrong>,
}

#[derive(Default)]
struct Wrong {
    /// When each client will have all its tries again.
    clients: HashMap<IpAddr, Instant>,
    told: Option<Instant>,
    /// When a client without a try left was last reported, which other reports do not delay.
    told_out: Option<Instant>,
    untold: u64,
}

impl Guard {
    /// `access` gives the tokens of the files in force; `misused` gets reports of wrong ones. Both run on the task that answers, and must
    /// not block.
    pub fn new(
        access: impl Fn() -> Arc<AdminAccess> + Send + Sync + 'static,
        misused: impl Fn(Misuse) + Send + Sync + 'static,
    ) -> Guard {
        Guard { access: Box::new(access), misused: Box::new(misused), wrong: Mutex::default() }
    }

    /// Checks that a token has a role. Gives the token's name; `None`: the role takes no token.
    pub fn admit(
        &self,
        wanted: AdminRole,
        token: Option<&str>,
        from: IpAddr,
    ) -> Result<Option<Arc<str>>, Problem> {
        let access = (self.access)();
        if wanted == AdminRole::Read && !access.requires_read_token {
            return Ok(None);
        }
        let unknown = |what: String| {
            Problem::new(StatusCode::UNAUTHORIZED, what).with(header::WWW_AUTHENTICATE, "Bearer")
        };
        let word = wanted.as_str();
        let Some(token) = token else {
            return Err(unknown(match access.has_token_for(wanted) {
                true => format!("this takes a token of role `{word}`: `Authorization: Bearer …`"),
                false => {
                    format!("this takes a token of role `{word}`, and none is set up: see `[admin.token]`")
                }
            }));
        };
        let now = Instant::now();
        match access.authenticate(token) {
            Some(granted) if granted.role.permits(wanted) => Ok(Some(Arc::clone(&granted.name))),
            Some(granted) => {
                let (name, role) = (&granted.name, granted.role.as_str());
                Err(Problem::new(
                    StatusCode::FORBIDDEN,
                    format!("token `{name}` has role `{role}`, this takes `{word}`"),
                ))
            }
            None if self.wrong().is_over(from, now) => {
                let what = "too many wrong tokens came from this address";
                Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, what).with(header::RETRY_AFTER, "6"))
            }
            None => {
                let counted = self.wrong().count(from, now);
                if let Some((times, is_out)) = counted {
                    (self.misused)(Misuse { from, wanted, times, is_out });
                }
                Err(unknown("the token is wrong".into()))
            }
        }
    }

    fn wrong(&self) -> std::sync::MutexGuard<'_, Wrong> {
        lock_ignore_poison(&self.wrong)
    }
}

impl Wrong {
    /// Whether a client has no try left.
    fn is_over(&self, from: IpAddr, now: Instant) -> bool {
        let whole = self.clients.get(&self.counted(from));
        whole.is_some_and(|whole| whole.saturating_duration_since(now) > ONE_MORE * (WRONG_MAX - 1))
    }

    /// Counts a wrong token. If a report is due: how many came since the last one, and whether this client has no try left.
    fn count(&mut self, from: IpAddr, now: Instant) -> Option<(u64, bool)> {
        if self.clients.len() >= CLIENTS_MAX {
            self.clients.retain(|_, whole| *whole > now);
        }
        let whole = self.clients.entry(self.counted(from)).or_insert(now);
        *whole = (*whole).max(now) + ONE_MORE;
        self.untold += 1;
        let is_out = self.is_over(from, now);
        let last = if is_out { &mut self.told_out } else { &mut self.told };
        if last.is_some_and(|told| now.saturating_duration_since(told) < TELL) {
            return None;
        }
        *last = Some(now);
        Some((std::mem::take(&mut self.untold), is_out))
    }

    /// The address under which a client is counted: an IPv4 address, an IPv6 /64, or one for all clients beyond [`CLIENTS_MAX`].
    fn counted(&self, from: IpAddr) -> IpAddr {
        let client = match from.to_canonical() {
            IpAddr::V6(v6) => Ipv6Addr::from(u128::from(v6) >> 64 << 64).into(),
            v4 => v4,
        };
        let has_room = self.clients.len() < CLIENTS_MAX || self.clients.contains_key(&client);
        if has_room { client } else { Ipv6Addr::UNSPECIFIED.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::wire::digest::HashedToken;
    use crate::serving::plan::access::AdminToken;

    fn guard(is_closed: bool, told: &Arc<Mutex<Vec<Misuse>>>) -> Guard {
        let granted =
            |name: &str, role| AdminToken { name: name.into(), role, token: HashedToken::new(name) };
        let tokens = vec![
            granted("ana", AdminRole::Operate),
            granted("eye", AdminRole::Read),
            granted("srs", AdminRole::Push),
        ];
        let (access, told) =
            (Arc::new(AdminAccess { tokens, requires_read_token: is_closed }), Arc::clone(told));
        Guard::new(move || Arc::clone(&access), move |misuse| told.lock().unwrap().push(misuse))
    }

    #[test]
    fn a_role_is_shown_by_its_token_and_looking_takes_none_unless_the_files_say_so() {
        let from: IpAddr = [192, 0, 2, 1].into();
        let outcome = |is_closed: bool, role: AdminRole, token: Option<&str>| {
            let admitted = guard(is_closed, &Arc::default()).admit(role, token, from);
            admitted
                .map(|name| name.as_deref().unwrap_or("anyone").to_owned())
                .map_err(|problem| problem.status.as_u16())
        };
        for (is_closed, role, token, expected) in [
            (false, AdminRole::Read, None, Ok("anyone")),
            (false, AdminRole::Read, Some("wrong"), Ok("anyone")),
            (true, AdminRole::Read, None, Err(401)),
            (true, AdminRole::Read, Some("wrong"), Err(401)),
            (true, AdminRole::Read, Some("eye"), Ok("eye")),
            (true, AdminRole::Read, Some("ana"), Ok("ana")),
            (true, AdminRole::Read, Some("srs"), Err(403)),
            (false, AdminRole::Operate, None, Err(401)),
            (false, AdminRole::Operate, Some("eye"), Err(403)),
            (false, AdminRole::Operate, Some("srs"), Err(403)),
            (false, AdminRole::Operate, Some("ana"), Ok("ana")),
            (false, AdminRole::Push, Some("srs"), Ok("srs")),
            (false, AdminRole::Push, Some("ana"), Ok("ana")),
            (false, AdminRole::Push, Some("eye"), Err(403)),
        ] {
            assert_eq!(
                outcome(is_closed, role, token),
                expected.map(str::to_owned),
                "{is_closed} {role:?} {token:?}"
            );
        }
    }

    #[test]
    fn strangers_behind_the_same_proxy_lock_no_operator_out() {
        let told = Arc::default();
        let guard = guard(false, &told);
        let status = |from: [u8; 4], token: &str| {
            let admitted = guard.admit(AdminRole::Operate, Some(token), from.into());
            admitted.map_err(|problem| problem.status.as_u16()).err()
        };
        for _ in 0..WRONG_MAX {
            assert_eq!(status([192, 0, 2, 1], "wrong"), Some(401));
        }
        assert_eq!(status([192, 0, 2, 1], "wrong"), Some(429));
        assert_eq!(status([192, 0, 2, 1], "ana"), None);
        assert_eq!(status([192, 0, 2, 2], "wrong"), Some(401));
        let told: Vec<_> = told.lock().unwrap().iter().map(|misuse| (misuse.times, misuse.is_out)).collect();
        assert_eq!(
            told,
            [(1, false), (u64::from(WRONG_MAX) - 1, true)],
            "many are told at once, and the last try"
        );
    }

    #[test]
    fn memory_is_bounded_and_those_who_find_no_room_are_limited_too() {
        let (mut wrong, now) = (Wrong::default(), Instant::now());
        for number in 0..20_000_u32 {
            wrong.count(IpAddr::V4(number.into()), now);
        }
        assert_eq!(wrong.clients.len(), CLIENTS_MAX + 1);
        assert!(wrong.is_over(IpAddr::V4(30_000.into()), now));
        assert!(!wrong.is_over(IpAddr::V4(30_000.into()), now + ONE_MORE * 40_000));
    }
}
