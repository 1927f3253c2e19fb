//! Finds files of secrets that every user of the machine may read.
#![allow(clippy::disallowed_methods)] // A shell: it looks at files.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::files::diagnostic::{Diagnostic, SourceSpan};
use crate::files::server::ServerConfig;
use crate::files::server::transfers::RawTsigSecret;
use crate::files::text::wording::format_value;

/// The permission of all users to read.
const READ_BY_ALL: u32 = 0o004;

/// A note for each file of secrets that steerdns.toml or a check names, and for steerdns.toml where it holds one, if
/// the file's mode lets all users read it.
pub fn open_secrets(server: &ServerConfig) -> Vec<Diagnostic> {
    let inline = server.keys.iter().filter(|key| matches!(key.secret, RawTsigSecret::Inline(_)));
    let inline = inline.take(1).map(|key| (&key.name.span, Path::new(&*key.name.span.source.path)));
    let files = server.secret_files().chain(server.alert.secret_files());
    let mut files: Vec<(&SourceSpan, &Path)> = files.map(|file| (&file.span, &*file.value)).collect();
    files.extend(
        server.https.as_ref().zip(server.tls_identity()).map(|(https, own)| (&https.span, &*own.key)),
    );
    files.sort_by_key(|(_, path)| *path);
    files.dedup_by_key(|(_, path)| *path);
    inline.chain(files).filter_map(|(at, path)| open(at, path)).collect()
}

/// The note for one file; `None`: not all users may read it.
fn open(at: &SourceSpan, path: &Path) -> Option<Diagnostic> {
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
    let path = format_value(&path.to_string_lossy());
    let what = format!("`{path}` holds a secret, and its mode {mode:o} lets all users read it");
    (mode & READ_BY_ALL != 0)
        .then(|| Diagnostic::note(at.clone(), what).with_hint(format!("chmod 600 {path}")))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::sync::Arc;

    use super::*;
    use crate::files::diagnostic::{Severity, SourceFile};

    #[test]
    fn a_secret_that_all_users_can_read_is_noted_with_its_remedy() {
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        let text = "[key.\"a.example\"]\nsecret_file = \"a.key\"\n[key.\"b.example\"]\nsecret = \"c3RlZXJkbnMgaXMgYSBuYW1lc2VydmVy\"\n\
                    [https]\nlisten = [\"127.0.0.1:0\"]\ncertificate = \"tls.pem\"\nkey = \"tls.key\"\n[cookies]\nsecret_file = \"cookies\"\n\
                    [admin]\nlisten = \"127.0.0.1:0\"\n[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n\
                    [alert.to.a]\nkind = \"slack\"\nurl = \"https://example.com/{{token}}\"\ntoken_file = \"slack\"\n";
        let secrets = ["steerdns.toml", "a.key", "ana.token", "cookies", "slack", "tls.key"];
        for name in secrets.iter().chain(&["tls.pem"]) {
            fs::write(at(name), text).unwrap();
        }
        let noted = |mode| {
            for name in secrets {
                fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
            }
            let path = at("steerdns.toml").to_string_lossy().into();
            let server = crate::files::server::parse_server_config(
                &Arc::new(SourceFile { path, text: text.into() }),
                &mut Vec::new(),
            );
            let issues = open_secrets(&server);
            assert!(issues.iter().all(|issue| issue.severity == Severity::Note), "{issues:?}");
            issues.into_iter().filter_map(|issue| issue.hint).collect::<Vec<_>>()
        };
        assert_eq!(noted(0o640), Vec::<String>::new());
        assert_eq!(noted(0o644), secrets.map(|name| format!("chmod 600 {}", at(name).display())));
    }
}
