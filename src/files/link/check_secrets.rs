//! The secrets of checks, from the contents of their files.

use std::path::PathBuf;
use std::sync::Arc;

use super::world::World;
use crate::files::clusters::checks::WrittenCheck;
use crate::files::document::Written;
use crate::files::issue::Issue;
use crate::files::read::secrets;
use crate::files::text::words::shown;
use crate::health::check::{CheckSecrets, Kind, STREAMID_MAX, StreamSuffix};

/// The secrets of a check. One whose file is unreadable or unfit is absent, and reported.
pub(super) fn check_secrets(written: &WrittenCheck, world: &World, issues: &mut Vec<Issue>) -> CheckSecrets {
    let mut read = |path: &Option<Written<PathBuf>>, secret: fn(&[u8]) -> Result<String, String>| {
        let path = path.as_ref()?;
        let unfit = |what| format!("`{}` {what}", shown(&path.value.to_string_lossy()));
        let secret = secret(world.includes.secrets.get(&path.value)?);
        secret.map_err(|what| issues.push(Issue::error(path.at.clone(), unfit(what)))).ok().map(Arc::from)
    };
    let key = read(&written.secrets.key, secrets::check_key);
    let found = CheckSecrets { key, passphrase: read(&written.secrets.passphrase, secrets::passphrase) };
    if let Kind::Srt(srt) = &written.check.kind {
        let published = srt.publish.as_ref().map(|publish| StreamSuffix::default().streamid(srt, publish));
        let length = published.as_ref().or(srt.streamid.as_ref()).map_or(0, |id| found.filled(id).len());
        if length > STREAMID_MAX {
            let what =
                format!("with its key and name the stream id has {length} octets, more than {STREAMID_MAX}");
            issues.push(Issue::error(written.key.at.clone(), what));
        }
    }
    found
}
