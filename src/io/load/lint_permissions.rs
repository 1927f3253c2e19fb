//! Reports secret files that are world-readable.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::server::ServerConfig;
use steerdns_config::server::transfers::RawTsigSecret;
use steerdns_config::text::wording::format_value;

/// The mode bit that lets all users read a file.
const WORLD_READABLE: u32 = 0o004;

/// Returns a note for each world-readable secret file that steerdns.toml or a health check references, and
/// for steerdns.toml itself if it is world-readable and contains a secret.
pub fn lint_secret_permissions(server: &ServerConfig) -> Vec<Diagnostic> {
    let inline = server.keys.iter().filter(|key| matches!(key.secret, RawTsigSecret::Inline(_)));
    let inline = inline.take(1).map(|key| (&key.name.span, Path::new(&*key.name.span.source.path)));
    let hook_files = server.evict.iter().flat_map(|hook| hook.secret_files());
    let files = server.secret_files().chain(server.alert.secret_files()).chain(hook_files);
    let mut files: Vec<(&SourceSpan, &Path)> = files.map(|file| (&file.span, &*file.value)).collect();
    files.extend(server.tls_identities().map(|(_, span, identity)| (span, &*identity.key)));
    files.extend(
        server.fleet.iter().filter_map(|fleet| Some((&fleet.span, fleet.value.ca_key_file.as_deref()?))),
    );
    files.sort_by_key(|(_, path)| *path);
    files.dedup_by_key(|(_, path)| *path);
    inline.chain(files).filter_map(|(span, path)| check_world_readable(span, path)).collect()
}

fn check_world_readable(span: &SourceSpan, path: &Path) -> Option<Diagnostic> {
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
    let path = format_value(&path.to_string_lossy());
    let message = format!("`{path}` contains a secret but is world-readable (mode {mode:o})");
    (mode & WORLD_READABLE != 0)
        .then(|| Diagnostic::note(span.clone(), message).with_hint(format!("run `chmod 600 {path}`")))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::sync::Arc;

    use super::*;
    use steerdns_config::diagnostic::{Severity, SourceFile};

    #[test]
    fn world_readable_secret_gets_a_note_with_a_hint() {
        let home = tempfile::tempdir().unwrap();
        let path_for = |name: &str| home.path().join(name);
        let text = "[key.\"a.example\"]\nsecret_file = \"a.key\"\n[key.\"b.example\"]\nsecret = \"c3RlZXJkbnMgaXMgYSBuYW1lc2VydmVy\"\n\
                    [https]\nlisten = [\"127.0.0.1:0\"]\ncertificate = \"tls.pem\"\nkey = \"tls.key\"\n[cookies]\nsecret_file = \"cookies\"\n\
                    [admin]\nlisten = \"127.0.0.1:0\"\n[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n\
                    [alert.to.a]\nkind = \"slack\"\nurl = \"https://example.com/{{token}}\"\ntoken_file = \"slack\"\n";
        let secrets = ["steerdns.toml", "a.key", "ana.token", "cookies", "slack", "tls.key"];
        for name in secrets.iter().chain(&["tls.pem"]) {
            fs::write(path_for(name), text).unwrap();
        }
        let hints_for_mode = |mode| {
            for name in secrets {
                fs::set_permissions(path_for(name), Permissions::from_mode(mode)).unwrap();
            }
            let path = path_for("steerdns.toml").to_string_lossy().into();
            let server = steerdns_config::server::parse_server_config(
                &Arc::new(SourceFile { path, text: text.into() }),
                &mut Vec::new(),
            );
            let diagnostics = lint_secret_permissions(&server);
            assert!(
                diagnostics.iter().all(|diagnostic| diagnostic.severity == Severity::Note),
                "{diagnostics:?}"
            );
            diagnostics.into_iter().filter_map(|diagnostic| diagnostic.hint).collect::<Vec<_>>()
        };
        assert_eq!(hints_for_mode(0o640), Vec::<String>::new());
        assert_eq!(
            hints_for_mode(0o644),
            secrets.map(|name| format!("run `chmod 600 {}`", path_for(name).display()))
        );
    }
}
