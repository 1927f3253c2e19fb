//! Authenticates tokens on the admin listener and rate-limits invalid ones.
//!
//! A valid token is accepted no matter how many invalid ones came from the same address. Behind a proxy all
//! clients share one address, so untrusted clients could otherwise lock operators out. Tokens have at least
//! 16 characters, so they do not rely on the rate limit to resist guessing.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::{StatusCode, header};

use super::problem::ApiError;
use steerdns_core::authority::plan::access::{AdminAccess, AdminRole, ReadPolicy};
use steerdns_core::base::lock::lock_ignore_poison;

/// How many invalid tokens a client may send in a burst. Further ones get status 429 and are neither counted
/// nor logged.
const MAX_FAILURE_BURST: u32 = 20;
/// How long a rate-limited client must wait for one more attempt.
const REFILL_INTERVAL: Duration = Duration::from_secs(6);
/// How many clients are tracked individually. All others share one limit.
const MAX_TRACKED_CLIENTS: usize = 1024;
/// The minimum interval between reports of invalid tokens.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The sender of a request to the admin listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HttpClient {
    pub(crate) ip: IpAddr,
    /// Whether `ip` is that of a proxy. Anyone can write the address in its header, so the client counts as public.
    pub(crate) is_forwarded: bool,
}

impl HttpClient {
    pub(crate) fn direct(ip: IpAddr) -> HttpClient {
        HttpClient { ip, is_forwarded: false }
    }

    fn needs_read_token(self, access: &AdminAccess) -> bool {
        access.read_policy.requires_token((!self.is_forwarded).then_some(self.ip))
    }
}

/// A report of requests with invalid tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthFailureReport {
    /// The client that sent the latest invalid token.
    pub client: IpAddr,
    /// The role that the request required.
    pub required_role: AdminRole,
    /// The number of invalid tokens since the previous report, including the latest.
    pub count: u64,
    /// Whether this client is now rate-limited, so that its next invalid tokens are neither counted nor
    /// logged for a while.
    pub is_rate_limited: bool,
}

pub struct TokenAuthenticator {
    access: Box<dyn Fn() -> Arc<AdminAccess> + Send + Sync>,
    on_failure: Box<dyn Fn(AuthFailureReport) + Send + Sync>,
    limiter: Mutex<AuthFailureLimiter>,
}

/// Rate-limits invalid tokens per client, and throttles the reports about them.
#[derive(Default)]
struct AuthFailureLimiter {
    /// When each client's attempts will be fully replenished.
    replenished_at: HashMap<IpAddr, Instant>,
    last_report: Option<Instant>,
    /// When a rate-limited client was last reported. Tracked separately so that other reports do not delay
    /// this one.
    last_limit_report: Option<Instant>,
    unreported: u64,
}

impl TokenAuthenticator {
    /// `access` returns the tokens of the active configuration. It and `on_failure` run on the request's task
    /// and must not block.
    pub fn new(
        access: impl Fn() -> Arc<AdminAccess> + Send + Sync + 'static,
        on_failure: impl Fn(AuthFailureReport) + Send + Sync + 'static,
    ) -> TokenAuthenticator {
        TokenAuthenticator {
            access: Box::new(access),
            on_failure: Box::new(on_failure),
            limiter: Mutex::default(),
        }
    }

    pub(crate) fn has_operate_token(&self) -> bool {
        (self.access)().has_token_for(AdminRole::Operate)
    }

    pub(crate) fn has_open_metrics(&self) -> bool {
        (self.access)().read_policy != ReadPolicy::Token
    }

    /// Unlike [`TokenAuthenticator::authorize`], does not count an invalid token as a failed attempt.
    pub(crate) fn may_read(&self, token: Option<&str>, client: HttpClient) -> bool {
        let access = (self.access)();
        let granted = token.and_then(|token| access.authenticate(token));
        !client.needs_read_token(&access)
            || granted.is_some_and(|granted| granted.role.permits(AdminRole::Read))
    }

    /// Checks that `token` grants `required_role`. Returns the token's name, or `None` if the role requires
    /// no token.
    pub(crate) fn authorize(
        &self,
        required_role: AdminRole,
        token: Option<&str>,
        client: HttpClient,
    ) -> Result<Option<Arc<str>>, ApiError> {
        let access = (self.access)();
        if required_role == AdminRole::Read && !client.needs_read_token(&access) {
            return Ok(None);
        }

        let unauthorized = |message: String| {
            ApiError::new(StatusCode::UNAUTHORIZED, message).with_header(header::WWW_AUTHENTICATE, "Bearer")
        };
        let role_name = required_role.as_str();
        let Some(token) = token else {
            return Err(unauthorized(match access.has_token_for(required_role) {
                true => format!(
                    "a token with role `{role_name}` is required: send `Authorization: Bearer <token>`"
                ),
                false => {
                    format!(
                        "a token with role `{role_name}` is required, but none is configured: add one under \
                         `[admin.token]`"
                    )
                }
            }));
        };

        let client_ip = client.ip;
        let now = Instant::now();
        match access.authenticate(token) {
            Some(granted) if granted.role.permits(required_role) => Ok(Some(Arc::clone(&granted.name))),
            Some(granted) => {
                let name = &granted.name;
                let role = granted.role.as_str();
                Err(ApiError::new(
                    StatusCode::FORBIDDEN,
                    format!("token `{name}` has role `{role}`, but this request requires role `{role_name}`"),
                ))
            }
            None if self.lock_limiter().is_rate_limited(client_ip, now) => {
                let message = "too many invalid tokens from this address; retry later";
                Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message)
                    .with_header(header::RETRY_AFTER, "6"))
            }
            None => {
                let report = self.lock_limiter().record_failure(client_ip, now);
                if let Some((count, is_rate_limited)) = report {
                    (self.on_failure)(AuthFailureReport {
                        client: client_ip,
                        required_role,
                        count,
                        is_rate_limited,
                    });
                }
                Err(unauthorized("invalid token".into()))
            }
        }
    }

    fn lock_limiter(&self) -> std::sync::MutexGuard<'_, AuthFailureLimiter> {
        lock_ignore_poison(&self.limiter)
    }
}

impl AuthFailureLimiter {
    fn is_rate_limited(&self, client_ip: IpAddr, now: Instant) -> bool {
        let replenished_at = self.replenished_at.get(&self.client_key(client_ip));
        replenished_at.is_some_and(|replenished_at| {
            replenished_at.saturating_duration_since(now) > REFILL_INTERVAL * (MAX_FAILURE_BURST - 1)
        })
    }

    /// If a report is due, returns the number of failures since the previous one and whether this client is
    /// now rate-limited.
    fn record_failure(&mut self, client_ip: IpAddr, now: Instant) -> Option<(u64, bool)> {
        if self.replenished_at.len() >= MAX_TRACKED_CLIENTS {
            self.replenished_at.retain(|_, replenished_at| *replenished_at > now);
        }
        let replenished_at = self.replenished_at.entry(self.client_key(client_ip)).or_insert(now);
        *replenished_at = (*replenished_at).max(now) + REFILL_INTERVAL;
        self.unreported += 1;
        let is_rate_limited = self.is_rate_limited(client_ip, now);
        let last_report = if is_rate_limited { &mut self.last_limit_report } else { &mut self.last_report };
        if last_report.is_some_and(|time| now.saturating_duration_since(time) < REPORT_INTERVAL) {
            return None;
        }
        *last_report = Some(now);
        Some((std::mem::take(&mut self.unreported), is_rate_limited))
    }

    /// Returns the rate-limit key of a client: its IPv4 address, its IPv6 /64, or one shared key for all
    /// clients beyond [`MAX_TRACKED_CLIENTS`].
    fn client_key(&self, client_ip: IpAddr) -> IpAddr {
        let client = match client_ip.to_canonical() {
            IpAddr::V6(v6) => Ipv6Addr::from(u128::from(v6) >> 64 << 64).into(),
            v4 => v4,
        };
        let can_track =
            self.replenished_at.len() < MAX_TRACKED_CLIENTS || self.replenished_at.contains_key(&client);
        if can_track { client } else { Ipv6Addr::UNSPECIFIED.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use steerdns_core::authority::plan::access::AdminToken;
    use steerdns_core::dns::wire::digest::HashedToken;

    fn new_authenticator(
        is_closed: bool,
        reports: &Arc<Mutex<Vec<AuthFailureReport>>>,
    ) -> TokenAuthenticator {
        let granted =
            |name: &str, role| AdminToken { name: name.into(), role, token: HashedToken::new(name) };
        let tokens = vec![
            granted("ana", AdminRole::Operate),
            granted("eye", AdminRole::Read),
            granted("srs", AdminRole::Push),
        ];
        let read_policy = if is_closed { ReadPolicy::Token } else { ReadPolicy::Anyone };
        let access = Arc::new(AdminAccess { tokens, read_policy });
        let reports = Arc::clone(reports);
        TokenAuthenticator::new(
            move || Arc::clone(&access),
            move |report| reports.lock().unwrap().push(report),
        )
    }

    #[test]
    fn by_default_only_public_clients_need_a_token_to_read() {
        let authenticator = TokenAuthenticator::new(Arc::default, |_| {});
        assert!(authenticator.has_open_metrics());
        for (client, may_read) in [
            ("127.0.0.1", true),
            ("::ffff:10.0.0.7", true),
            ("fd00::7", true),
            ("175.139.142.7", false),
            ("::ffff:175.139.142.7", false),
            ("2600::7", false),
        ] {
            let client_ip = client.parse().unwrap();
            assert_eq!(
                authenticator.authorize(AdminRole::Read, None, HttpClient::direct(client_ip)).is_ok(),
                may_read,
                "{client}"
            );
            assert_eq!(authenticator.may_read(None, HttpClient::direct(client_ip)), may_read, "{client}");
        }
    }

    #[test]
    fn tokens_grant_roles_and_reading_needs_none_unless_configured() {
        let client_ip: IpAddr = [192, 0, 2, 1].into();
        let outcome = |is_closed: bool, role: AdminRole, token: Option<&str>| {
            let result = new_authenticator(is_closed, &Arc::default()).authorize(
                role,
                token,
                HttpClient::direct(client_ip),
            );
            result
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
    fn invalid_tokens_from_a_shared_address_do_not_lock_out_operators() {
        let reports = Arc::default();
        let authenticator = new_authenticator(false, &reports);
        let status = |client_ip: [u8; 4], token: &str| {
            let result = authenticator.authorize(
                AdminRole::Operate,
                Some(token),
                HttpClient::direct(client_ip.into()),
            );
            result.map_err(|problem| problem.status.as_u16()).err()
        };
        for _ in 0..MAX_FAILURE_BURST {
            assert_eq!(status([192, 0, 2, 1], "wrong"), Some(401));
        }
        assert_eq!(status([192, 0, 2, 1], "wrong"), Some(429));
        assert_eq!(status([192, 0, 2, 1], "ana"), None);
        assert_eq!(status([192, 0, 2, 2], "wrong"), Some(401));
        let reports: Vec<_> =
            reports.lock().unwrap().iter().map(|report| (report.count, report.is_rate_limited)).collect();
        assert_eq!(
            reports,
            [(1, false), (u64::from(MAX_FAILURE_BURST) - 1, true)],
            "failures are reported in batches, and when the rate limit is reached"
        );
    }

    #[test]
    fn memory_is_bounded_and_untracked_clients_are_also_limited() {
        let mut limiter = AuthFailureLimiter::default();
        let now = Instant::now();
        for number in 0..20_000_u32 {
            limiter.record_failure(IpAddr::V4(number.into()), now);
        }
        assert_eq!(limiter.replenished_at.len(), MAX_TRACKED_CLIENTS + 1);
        assert!(limiter.is_rate_limited(IpAddr::V4(30_000.into()), now));
        assert!(!limiter.is_rate_limited(IpAddr::V4(30_000.into()), now + REFILL_INTERVAL * 40_000));
    }
}
