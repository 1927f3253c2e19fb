//! Tests which requests go through an HTTP proxy, and in what form. A mock webhook plays the proxy.

use super::{fixture_with_receivers, run_alert_test};
use crate::support::mock_webhook::MockWebhook;
use crate::support::server_process::{run_steerdns, run_steerdns_with_env};

const LOGIN: &str = "proxy_user = \"ana\"\nproxy_password_file = \"proxy.password\"\n";
const PASSWORD: &str = "pr0xy secret";
/// `ana:` and [`PASSWORD`] in Base64.
const CREDENTIALS: &str = "YW5hOnByMHh5IHNlY3JldA==";

fn webhook(name: &str, url: &str, extra: &str) -> String {
    format!("[alert.to.{name}]\nkind = \"webhook\"\nurl = \"{url}\"\nsend_resolved = false\n{extra}\n")
}

fn proxy_key(proxy: &MockWebhook) -> String {
    format!("proxy = \"http://{}\"\n", proxy.address)
}

/// Returns the method and target of each request so far, and whether it had the proxy's credentials.
fn received(mock: &MockWebhook) -> Vec<(String, bool)> {
    let header = format!("proxy-authorization: Basic {CREDENTIALS}\r\n");
    let requests = mock.wait_for_requests(0).into_iter();
    requests
        .map(|request| {
            (request.head.split(" HTTP/").next().unwrap().to_owned(), request.head.contains(&header))
        })
        .collect()
}

#[test]
fn receivers_use_the_default_proxy_unless_they_override_it_or_are_local() {
    let [default, own, local] = [(); 3].map(|()| MockWebhook::start(&[]));
    let config = [
        proxy_key(&default) + LOGIN,
        webhook("a", "http://hooks.invalid:8080/a?b=c", ""),
        webhook("b", "http://hooks.invalid/b", &proxy_key(&own)),
        webhook("c", &format!("http://{}/c", local.address), ""),
        webhook("d", &format!("http://{}/d", local.address), "proxy = false"),
    ];
    let fixture = fixture_with_receivers(&config.concat());
    fixture.write_file("proxy.password", PASSWORD);
    let (lines, succeeded) = run_alert_test(&fixture);
    assert!(succeeded, "{lines:#?}");
    assert_eq!(received(&default), [("POST http://hooks.invalid:8080/a?b=c".to_owned(), true)]);
    assert_eq!(received(&own), [("POST http://hooks.invalid/b".to_owned(), false)]);
    assert_eq!(received(&local), [("POST /c".to_owned(), false), ("POST /d".to_owned(), false)]);
}

#[test]
fn proxy_environment_variables_are_ignored() {
    let (proxy, hook) = (MockWebhook::start(&[]), MockWebhook::start(&[]));
    let fixture = fixture_with_receivers(&webhook("a", &format!("http://{}/a", hook.address), ""));
    let url = format!("http://{}", proxy.address);
    let variables = ["http_proxy", "HTTP_PROXY", "ALL_PROXY"].map(|name| (name, &*url));
    assert!(run_steerdns_with_env(&["alert", "test"], &fixture.config_path(), &variables).status.success());
    assert_eq!((received(&proxy).len(), received(&hook).len()), (0, 1));
}

#[test]
fn a_rejection_by_the_proxy_is_reported_without_its_credentials() {
    let proxy = MockWebhook::with_handler(|_| (407, format!("denied {CREDENTIALS} ({PASSWORD})")));
    let config = [
        proxy_key(&proxy) + LOGIN,
        webhook("plain", "http://hooks.invalid/a", ""),
        webhook("tls", "https://hooks.invalid/a", ""),
    ];
    let fixture = fixture_with_receivers(&config.concat());
    fixture.write_file("proxy.password", PASSWORD);
    let expected = vec![
        "plain: failed to deliver the test alert: status 407: denied …== (…)".to_owned(),
        format!(
            "tls: failed to deliver the test alert: proxy {}: `CONNECT hooks.invalid:443` failed with status \
             407; check `proxy_user` and `proxy_password_file`",
            proxy.address
        ),
    ];
    assert_eq!(run_alert_test(&fixture), (expected, false));
    assert_eq!(received(&proxy)[1], ("CONNECT hooks.invalid:443".to_owned(), true));
}

#[test]
fn status_401_from_the_proxy_points_to_its_credentials() {
    let proxy = MockWebhook::with_handler(|_| (401, "denied".into()));
    let fixture = fixture_with_receivers(&webhook("tls", "https://hooks.invalid/a", &proxy_key(&proxy)));
    let (lines, _) = run_alert_test(&fixture);
    assert!(lines[0].ends_with("status 401; check `proxy_user` and `proxy_password_file`"), "{lines:#?}");
}

#[test]
fn invalid_proxy_settings_are_rejected_without_echoing_a_password() {
    let proxy = "proxy = \"http://proxy.invalid:3128\"\n";
    for (settings, expected) in [
        ("proxy = \"http://ana:hunter2@proxy.invalid\"".to_owned(), "credentials are not allowed"),
        ("proxy = true".to_owned(), "must be a URL or `false`"),
        (LOGIN.to_owned(), "requires a `proxy` URL"),
        (format!("{proxy}proxy_user = \"ana:hunter2\""), "must not contain a colon"),
        (format!("{proxy}proxy_user = \"ana\""), "missing required key `proxy_password_file`"),
        (format!("{proxy}{LOGIN}"), "does not exist"),
        (format!("{proxy}token_file = \"a.token\""), "through a proxy without TLS"),
    ] {
        let fixture = fixture_with_receivers(&webhook("a", "http://localhost/a", &settings));
        let output = run_steerdns(&["check"], &fixture.config_path());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && text.contains(expected), "{settings}: {text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
}
