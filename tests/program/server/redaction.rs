//! Tests that no output of the program contains the password of a URL.

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::run_steerdns;

const PASSWORD: &str = "Tr0ub4dor";

#[test]
fn password_in_a_mail_url_is_not_printed_or_logged() {
    let (running, stopped) = (ServerFixture::new(), ServerFixture::new());
    let server = running.start_server();
    let config = format!(
        "{SERVER_TOML}[alert.to.mail]\nkind = \"email\"\nserver = \"smtp://alerts:{PASSWORD}@127.0.0.1:587\"\n\
         from = \"dns@example.com\"\nto = [\"oncall@example.com\"]\n"
    );
    running.write_file("steerdns.toml", &config);
    stopped.write_file("steerdns.toml", &config);
    let commands: [&[&str]; 3] = [&["check"], &["check", "--format", "json"], &["serve"]];
    let outputs = commands.map(|args| run_steerdns(args, &stopped.config_path()));
    for output in outputs.into_iter().chain([server.run_cli(&["reload"])]) {
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("`server`") && !text.contains(PASSWORD), "{text}");
    }
    let logged = server.wait_for_log(0, "reload failed");
    assert!(logged.contains("`server`") && !logged.contains(PASSWORD), "{logged}");
}

#[test]
fn password_in_a_url_given_as_a_path_is_not_printed() {
    let fixture = ServerFixture::new();
    for scheme in ["https://", ""] {
        let url = format!("{scheme}ana:{PASSWORD} {PASSWORD}@127.0.0.1/city.mmdb");
        let receiver = "[alert.to.hook]\nkind = \"webhook\"\nurl = \"http://127.0.0.1:9\"\n";
        fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{receiver}token_file = \"{url}\"\n"));
        let output = run_steerdns(&["check"], &fixture.config_path());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("…@127.0.0.1/") && !text.contains(PASSWORD), "{text}");
    }
}
