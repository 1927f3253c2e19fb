//! The schema of `[evict.NAME]`.

use super::alerts::{EXPECT, URL};
use super::key::ValueType::{Duration, Enum, Integer, Map, NonEmptyList, Secret, Text};
use super::key::{TableSchema, ValueType, enum_keywords, optional_key, required_key};
use steerdns_core::observability::eviction::hook::EvictionCause;

pub(super) static HOOK: TableSchema = TableSchema::new(&[
    required_key(
        "kind",
        Enum(&["webhook", "exec"]),
        "Hook type. `webhook` sends an HTTP POST request, and `exec` runs a program.",
    ),
    optional_key(
        "causes",
        NonEmptyList(&Enum(&enum_keywords(&EvictionCause::ALL))),
        "",
        "Causes that trigger an eviction. `drain` applies to drained nodes, and `down` applies to nodes that \
         fail their health checks or are forced down. Defaults to both causes.",
    ),
    optional_key(
        "clusters",
        NonEmptyList(&Text("cluster", "sin")),
        "",
        "Clusters that the hook applies to. Defaults to all clusters.",
    ),
    optional_key(
        "services",
        NonEmptyList(&Text("full service name", "play.live.example.com")),
        "",
        "Services to consider when deciding whether a node is out of rotation and can be evicted. Defaults \
         to all services that use the node. Set this if those services have different health checks.",
    ),
    optional_key(
        "delay",
        Duration("0s", "1h"),
        "1s",
        "Extra time to wait before an eviction, in addition to the longest TTL of the node's services. \
         Increase this if clients cache DNS responses beyond the TTL or need more time to leave a drained \
         node on their own.",
    ),
    optional_key(
        "max_per_minute",
        Integer(1, 1000),
        "10",
        "Maximum number of evictions that the hook performs per minute across the fleet. Evictions over this \
         limit are postponed.",
    ),
    required_key(
        "url",
        URL,
        "Endpoint URL. If the URL contains a secret, store the secret in `token_file` and use `{{token}}` in \
         its place.",
    )
    .for_kinds(&["webhook"])
    .with_example("\"https://ops.example.com/evict\""),
    optional_key(
        "headers",
        Map("X-Api-Key", &Secret("text", "value")),
        "{}",
        "Request headers. `{{token}}` expands to the secret in `token_file`.",
    )
    .for_kinds(&["webhook"]),
    optional_key(
        "token_file",
        Text("path", "evict.token"),
        "",
        "File containing the secret that replaces `{{token}}`. If the placeholder is not used, the secret \
         is sent as a bearer token.",
    )
    .for_kinds(&["webhook"]),
    optional_key(
        "user",
        Text("text", "steerdns"),
        "",
        "Username for HTTP basic authentication. The password is read from `token_file`.",
    )
    .for_kinds(&["webhook"]),
    optional_key(
        "roots",
        Text("path", "ca.pem"),
        "",
        "PEM root certificates to trust instead of the built-in roots.",
    )
    .for_kinds(&["webhook"]),
    required_key(
        "command",
        NonEmptyList(&Secret("argument", "/usr/bin/steerdns-evict")),
        "Absolute path of the program, followed by its arguments.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "env_file",
        Text("path", "evict.env"),
        "",
        "File containing environment variables for the program, one `NAME=value` per line. Use this for \
         credentials.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "timeout",
        Duration("1s", "10m"),
        "30s",
        "Maximum time that the program can run. If the program runs longer, it is killed and the eviction \
         attempt fails.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "body",
        Secret("JSON with placeholders", "{\"node\": \"{{node}}\"}"),
        "",
        "Template for the request body or the program's standard input. Defaults to a JSON object that \
         describes the node. See [Eviction requests](formats.md#eviction-requests).",
    ),
    optional_key(
        "expect",
        ValueType::Table(&EXPECT),
        "",
        "Conditions that the HTTP response or program output must meet for an eviction to count as \
         successful.",
    ),
]);
