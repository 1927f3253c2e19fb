//! Tests that commands behave alike over the control socket and over HTTPS.

use crate::support::encrypted::write_certificate;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::{combined_output, run_steerdns_with_env, wait_until};

const TOKEN: &str = "0123456789abcdef-ana";
const ADMIN_TOML: &str = "certificate = 'certificate.pem'\nkey = 'key.pem'\ntoken.ana = { file = 'ana.token', role = 'operate' }\n";
/// Each command with whether it succeeds. Together, they leave the server as they found it.
const COMMANDS: [(&str, bool); 14] = [
    ("nodes", true),
    ("nodes nowhere", false),
    ("explain play.live.example.com --client 11.0.0.1", true),
    ("drain sin-1 --reason test --duration 1h", true),
    ("overrides --format toml", true),
    ("clear sin-1", true),
    ("clear sin-1", false),
    ("drain sin --for-clients prefix:11.0.0.0/8 --reason test", true),
    ("overrides --format toml", true),
    ("clear sin --for-clients prefix:11.0.0.0/8", true),
    ("drain sin-1 --for-clients prefix:11.0.0.0/8 --reason test", false),
    ("drain sin --for-clients asn:64500 --reason test", false),
    ("reload", true),
    ("rollback --reason test", false),
];

fn remove_times(text: &str) -> String {
    let is_time = |word: &str| {
        let word = word.trim_matches(|symbol: char| !symbol.is_alphanumeric());
        word.starts_with(|symbol: char| symbol.is_ascii_digit())
            && (word.contains(':') || word.ends_with(['s', 'm', 'h']))
    };
    Vec::from_iter(text.split_whitespace().filter(|word| !is_time(word))).join(" ")
}

#[test]
fn commands_print_the_same_over_the_socket_and_over_https() {
    let fixture = ServerFixture::new();
    write_certificate(&fixture);
    fixture.write_file("ana.token", TOKEN);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{ADMIN_TOML}"));
    let server = fixture.start_server();
    wait_until("all nodes are up", || server.cli_stdout(&["status"]).contains("No problems"));

    let url = format!("https://localhost:{}", server.admin.unwrap().port());
    let ca_file = fixture.path("certificate.pem");
    let run_all = |flags: &[&str]| {
        COMMANDS.map(|(command, is_success)| {
            let args = Vec::from_iter(command.split(' ').chain(flags.iter().copied()));
            let output =
                run_steerdns_with_env(&args, &server.config, &[("STEERDNS_TOKEN", TOKEN), ("USER", "ana")]);
            let text = combined_output(&output);
            assert_eq!(output.status.success(), is_success, "{args:?}: {text}");
            remove_times(&text)
        })
    };

    let local = run_all(&[]);
    let remote = run_all(&["--server", &url, "--ca-file", ca_file.to_str().unwrap()]);
    for ((command, _), (local, remote)) in COMMANDS.iter().zip(local.iter().zip(&remote)) {
        assert_eq!(local, remote, "{command}");
    }
    assert!(server.cli_stdout(&["audit"]).contains("ana"));
}
