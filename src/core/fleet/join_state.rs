//! Tracks whether this server has joined its fleet, and if not, why.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::base::time::format_rfc3339;
use crate::observability::alert::condition::{
    AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line,
};

/// Whether this server is a member of a fleet. Joining needs credentials, but no peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JoinStage {
    /// No fleet is configured.
    #[default]
    Standalone,
    /// The first attempt to join is running. Whatever must reach the fleet waits for it.
    Joining,
    /// The server cannot join, or was removed. It runs on its own, and reports that.
    Outside,
    /// The server is a member.
    Joined,
}

/// A problem with this server's fleet membership, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FleetFault {
    /// This server has not joined its fleet.
    NotJoined,
    /// Peers cannot connect to this server.
    NotListening,
    /// This server cannot use its renewed certificate.
    UnusableCertificate,
}

#[derive(Clone, Debug)]
struct ActiveFault {
    /// Unix time.
    since: Duration,
    reason: String,
}

/// The stage and the faults of this server's membership. The default is a standalone server.
#[derive(Clone, Debug, Default)]
pub struct JoinState {
    server: Arc<str>,
    stage: JoinStage,
    faults: BTreeMap<FleetFault, ActiveFault>,
}

impl JoinState {
    /// Starts the first attempt to join under the name `server`.
    pub fn joining(server: Arc<str>) -> JoinState {
        JoinState { server, stage: JoinStage::Joining, faults: BTreeMap::new() }
    }

    pub fn stage(&self) -> JoinStage {
        self.stage
    }

    /// Returns a message to log, unless the fault is already active for the same reason.
    pub fn raise(&mut self, fault: FleetFault, reason: &str, unix_time: Duration) -> Option<String> {
        if fault == FleetFault::NotJoined {
            self.stage = JoinStage::Outside;
        }
        let active =
            self.faults.entry(fault).or_insert(ActiveFault { since: unix_time, reason: String::new() });
        (std::mem::replace(&mut active.reason, reason.into()) != reason)
            .then(|| self.format_fault(fault, reason))
    }

    /// Returns a message to log if the fault was active.
    pub fn clear(&mut self, fault: FleetFault) -> Option<&'static str> {
        self.faults.remove(&fault)?;
        Some(match fault {
            FleetFault::NotJoined => "joined the fleet",
            FleetFault::NotListening => "now accepting fleet connections",
            FleetFault::UnusableCertificate => "the fleet certificate is usable again",
        })
    }

    /// Returns a message to log if an earlier attempt failed.
    pub fn mark_joined(&mut self) -> Option<&'static str> {
        self.stage = JoinStage::Joined;
        self.clear(FleetFault::NotJoined)
    }

    /// Returns why the stage is [`JoinStage::Outside`].
    pub fn join_error(&self) -> Option<&str> {
        self.faults.get(&FleetFault::NotJoined).map(|fault| &*fault.reason)
    }

    /// Adds any failure to join to `status`, the fleet's section of `/status`, which is null before joining.
    pub fn annotate_status(&self, mut status: Value) -> Value {
        if let Some(ActiveFault { since, reason }) = self.faults.get(&FleetFault::NotJoined) {
            if status.is_null() {
                status = json!({ "server": &*self.server, "differ": [], "servers": [] });
            }
            status["alone"] = true.into();
            status["outside"] = reason.as_str().into();
            status["outside_since"] = format_rfc3339(*since).into();
        }
        status
    }

    /// Returns the conditions for the active faults, followed by `others`. Of two conditions with the same key,
    /// only the first is kept, because it is more informative.
    pub fn alert_conditions(&self, others: Vec<AlertCondition>) -> Vec<AlertCondition> {
        let own = self.faults.iter().map(|(fault, ActiveFault { since, reason })| {
            let kind = match fault {
                FleetFault::NotJoined | FleetFault::NotListening => AlertKind::NameserverAlone,
                FleetFault::UnusableCertificate => AlertKind::FleetCertificate,
            };
            AlertCondition::new(
                AlertKey::with_label(kind, AlertLabel::Nameserver, Arc::clone(&self.server)),
                sanitize_line(&self.format_fault(*fault, reason)),
                *since,
            )
        });
        let mut conditions: Vec<AlertCondition> = Vec::new();
        for condition in own.chain(others) {
            if conditions.iter().all(|earlier| earlier.identity != condition.identity) {
                conditions.push(condition);
            }
        }
        conditions
    }

    fn format_fault(&self, fault: FleetFault, reason: &str) -> String {
        let problem = match fault {
            FleetFault::NotJoined => "is not connected to its fleet and is running standalone",
            FleetFault::NotListening => "cannot accept fleet connections",
            FleetFault::UnusableCertificate => "cannot use its renewed fleet certificate",
        };
        format!("nameserver {} {problem}: {reason}", self.server)
    }
}
