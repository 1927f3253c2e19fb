//! The requests of `steerdns challenge` and of the API, which publish and remove the proofs of ACME clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;

use super::Writing;
use super::telling::in_words;
use crate::dns::dynamic::draft::RrSetEdit;
use crate::dns::dynamic::rrset_write::ChangeAuthor;
use crate::dns::wire::name::Name;
use crate::dns::zone::acme_challenge::{TokenChange, encode_txt_rdata};
use crate::files::text::duration;
use crate::io::admin::backend::AuditActor;
use crate::serving::snapshot::Snapshot;
use crate::serving::update::{acme_journal, validate_challenge_changes};

/// The request of `steerdns challenge` and of the API.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    /// The certificate's name, with or without `*.`, or `_acme-challenge` below it.
    name: String,
    /// The proof; empty: all proofs of the name.
    #[serde(default)]
    text: String,
    /// Publish the proof, else remove it; default true.
    #[serde(default = "stands")]
    stands: bool,
    /// The operator's name, which [`AuditActor`] has already.
    #[serde(default, rename = "who")]
    _who: String,
    /// The operator's reason, which only the audit log needs.
    #[serde(default, rename = "why")]
    _why: String,
}

fn stands() -> bool {
    true
}

impl Writing {
    /// Publishes or removes a proof. Gives the outcome as a sentence.
    pub(in crate::server) async fn prove(&self, asked: Value, by: AuditActor) -> Result<String, String> {
        let request = serde_json::from_value::<Request>(asked.clone());
        let request = request.map_err(|error| format!("not a change of a challenge: {error}"))?;
        let found = find(&self.shared.live.load(), &request.name);
        let (name, lasts) = found.ok_or("no `[challenge]` of a zone's file names this")?;
        let rdata = encode_txt_rdata(&request.text).filter(|_| !request.text.is_empty());
        let step = match (request.stands, rdata) {
            (true, Some(rdata)) => TokenChange::Add(rdata, None),
            (false, Some(rdata)) => TokenChange::Remove(rdata),
            (false, None) if request.text.is_empty() => TokenChange::Clear,
            (_, None) => return Err("a proof is a text of 1 to 255 octets".into()),
        };
        let steps = [(name.clone(), step)];
        let judge = move |snapshot: &Snapshot, by: &Arc<ChangeAuthor>| {
            let now = Instant::now();
            validate_challenge_changes(snapshot, &steps, now)?;
            Ok(acme_journal::changes_to_writes(snapshot, &steps, by, now)
                .into_iter()
                .map(RrSetEdit::from_replacement)
                .collect())
        };
        self.change("challenge", by, asked, judge).await.map_err(|rejection| in_words(&rejection))?;
        Ok(match request.stands {
            true => format!(
                "{name} has the proof, for {} or until it is removed",
                duration::format_duration(lasts)
            ),
            false => format!("{name} no longer has the proof"),
        })
    }
}

/// The challenge name for a name, and how long a proof lasts there.
fn find(snapshot: &Snapshot, text: &str) -> Option<(Name, Duration)> {
    let name = Name::parse(text.trim_start_matches("*."), Some(&Name::root())).ok()?;
    let below = name.prepend_label(b"_acme-challenge");
    let mut all = snapshot.plan.challenges();
    let challenge =
        all.find(|challenge| challenge.owner == name || Some(&challenge.owner) == below.as_ref())?;
    Some((challenge.owner.clone(), challenge.token_lifetime))
}
