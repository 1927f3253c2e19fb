//! `[admin]` of steerdns.toml: the listener for operators and their tools.

use std::net::SocketAddr;

use crate::files::document::{Table, Value, Written};
use crate::files::issue::Issue;
use crate::files::server::access::{WrittenAccess, access};
use crate::files::text::values::listener;
use crate::files::text::words::key_fault;
use crate::steering::client::unroutable_prefix_len;

/// The listener of operators and their tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The address of the listener.
    pub listen: SocketAddr,
    /// Host names that requests may be sent to, beside addresses, `localhost` and the NSID; in lower case. Requests to
    /// other names are refused, since attacks by DNS rebinding use them.
    pub names: Vec<String>,
}

pub(super) fn admin(
    mut table: Table<'_>,
    listen: &[Written<SocketAddr>],
    granted: &mut WrittenAccess,
    issues: &mut Vec<Issue>,
) -> Option<Admin> {
    let value = table.need("listen", issues);
    let names = table.take("names").map(|value| value.list(issues));
    let names = names.iter().flatten().filter_map(|value| name(value, issues)).collect();
    *granted = access(&mut table, issues);
    table.finish(issues);
    let value = value?;
    let own = listener(&value, issues)?;
    if let Some(same) = listen.iter().find(|socket| socket.value == own && own.port() != 0) {
        let what = format!("`{own}` answers queries: it cannot be the admin address, too");
        issues.push(Issue::error(value.at, what).also(same.at.clone(), "queries are answered here"));
    } else if own.ip().is_unspecified() || unroutable_prefix_len(own.ip()).is_none() {
        let what = match granted.closed {
            Some(_) => format!("tokens travel to `{own}` unencrypted: anyone on the path can read them"),
            None => {
                format!(
                    "`{own}` serves `/metrics` and `/status` to every network that reaches it, without a password"
                )
            }
        };
        let remedy = "listen on loopback or in a network of your own, or restrict access by a firewall";
        issues.push(Issue::warning(value.at, what).remedy(remedy));
    }
    Some(Admin { listen: own, names })
}

/// A host name, without a port.
fn name(value: &Value<'_>, issues: &mut Vec<Issue>) -> Option<String> {
    let text = value.filled(issues)?;
    let name = text.strip_suffix('.').unwrap_or(text);
    if name.split('.').any(|label| key_fault(label).is_some()) {
        issues.push(value.unfit("a host name").remedy("without a port: `ns1.example.com`"));
        return None;
    }
    Some(name.to_ascii_lowercase())
}
