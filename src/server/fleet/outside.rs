//! The fleet as the rest of the server knows it: joined, or not yet, and why not.
//!
//! A server that cannot join serves alone. Operators must learn that where they look, so it is a state that lasts until it joins.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde_json::{Value, json};

use super::Fleet;
use crate::base::lock::lock_ignore_poison;
use crate::insight::alert::condition::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::insight::alert::message::format_rfc3339;
use crate::io::clock::unix_now;

/// The fleet, once this server has its credentials. Empty without `[fleet]`.
#[derive(Clone, Debug, Default)]
pub(in crate::server) struct Joined {
    fleet: Arc<OnceLock<Arc<Fleet>>>,
    pub(super) troubles: Arc<Troubles>,
}

/// What this server cannot do in its fleet, in the order of their gravity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    /// This server is not in its fleet.
    Outside,
    /// The other servers cannot connect to this one.
    Closed,
    /// This server cannot use its renewed certificate.
    Certificate,
}

/// The troubles that last.
#[derive(Debug, Default)]
pub(super) struct Troubles(Mutex<BTreeMap<Trouble, Lasting>>);

#[derive(Clone, Debug)]
struct Lasting {
    server: Arc<str>,
    since: Duration,
    what: String,
}

impl Troubles {
    /// Keeps a trouble of this server until it ends, and logs it once.
    pub(super) fn begin(&self, trouble: Trouble, server: &Arc<str>, what: &str) {
        let mut all = lock_ignore_poison(&self.0);
        let last = all.get(&trouble);
        if last.is_some_and(|last| last.what == what) {
            return;
        }
        let since = last.map_or_else(unix_now, |last| last.since);
        let lasting = Lasting { server: Arc::clone(server), since, what: what.to_owned() };
        tracing::error!("{}", lasting.words(trouble));
        all.insert(trouble, lasting);
    }

    /// Ends a trouble.
    pub(super) fn end(&self, trouble: Trouble) {
        if lock_ignore_poison(&self.0).remove(&trouble).is_some() {
            tracing::info!("this server is in its fleet as it should be");
        }
    }

    fn outside(&self) -> Option<Lasting> {
        lock_ignore_poison(&self.0).get(&Trouble::Outside).cloned()
    }
}

impl Lasting {
    fn words(&self, trouble: Trouble) -> String {
        let (server, what) = (&self.server, &self.what);
        match trouble {
            Trouble::Outside => format!("nameserver {server} is outside its fleet, and serves alone: {what}"),
            Trouble::Closed => {
                format!("the other nameservers of the fleet cannot connect to {server}: {what}")
            }
            Trouble::Certificate => {
                format!("the renewed certificate of nameserver {server} in its fleet is unusable: {what}")
            }
        }
    }
}

impl Joined {
    /// The fleet, if this server is in it.
    pub(in crate::server) fn get(&self) -> Option<&Arc<Fleet>> {
        self.fleet.get()
    }

    /// Enters the fleet.
    pub(super) fn enter(&self, fleet: Arc<Fleet>) {
        let _ = self.fleet.set(fleet);
        self.troubles.end(Trouble::Outside);
    }

    /// Why this server is outside its fleet; `None`: it is not.
    pub(in crate::server) fn why_outside(&self) -> Option<String> {
        self.troubles.outside().map(|outside| outside.what)
    }

    /// The fleet for `/status`; null without `[fleet]`.
    pub(in crate::server) fn status(&self) -> Value {
        let mut json = self.get().map_or(Value::Null, |fleet| fleet.status());
        if let Some(Lasting { server, since, what }) = self.troubles.outside() {
            if json.is_null() {
                json = json!({ "server": &*server, "differ": [], "servers": [] });
            }
            (json["alone"], json["outside"]) = (true.into(), what.into());
            json["outside_since"] = format_rfc3339(since).into();
        }
        json
    }

    /// What is wrong with the fleet, as far as this server sees.
    pub(in crate::server) fn conditions(&self, unix: Duration) -> Vec<AlertCondition> {
        let mut found: Vec<AlertCondition> = Vec::new();
        for (trouble, lasting) in &*lock_ignore_poison(&self.troubles.0) {
            let kind = match trouble {
                Trouble::Outside | Trouble::Closed => AlertKind::NameserverAlone,
                Trouble::Certificate => AlertKind::FleetCertificate,
            };
            found.push(AlertCondition {
                identity: AlertKey {
                    kind,
                    labels: vec![(AlertLabel::Nameserver, Arc::clone(&lasting.server))],
                },
                summary: sanitize_line(&lasting.words(*trouble)),
                since: lasting.since,
                place: None,
                is_inhibited: false,
            });
        }
        found.extend(self.get().iter().flat_map(|fleet| fleet.conditions(unix)));
        // Of two conditions with the same identity, the first says more.
        let mut known = Vec::new();
        found.retain(|condition| {
            let is_new = !known.contains(&condition.identity);
            known.push(condition.identity.clone());
            is_new
        });
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_outside_its_fleet_says_so_until_it_joins() {
        let joined = Joined::default();
        assert_eq!((joined.status(), joined.why_outside()), (Value::Null, None), "without `[fleet]`");
        joined.troubles.begin(Trouble::Closed, &"ns2".into(), "address in use");
        joined.troubles.begin(Trouble::Outside, &"ns2".into(), "it has no certificate");
        assert_eq!(joined.status()["outside"], "it has no certificate");
        let words = |joined: &Joined| {
            let conditions = joined.conditions(Duration::from_secs(1));
            conditions.into_iter().map(|condition| condition.summary).collect::<Vec<_>>()
        };
        let outside = "nameserver ns2 is outside its fleet, and serves alone: it has no certificate";
        assert_eq!(words(&joined), [outside]);
        joined.troubles.end(Trouble::Outside);
        assert_eq!(
            words(&joined),
            ["the other nameservers of the fleet cannot connect to ns2: address in use"]
        );
        assert_eq!((joined.status(), joined.why_outside()), (Value::Null, None));
    }
}
