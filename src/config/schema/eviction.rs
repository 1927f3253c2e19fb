//! The schema of `[evict.NAME]`.

use super::alerts::{EXPECT, URL};
use super::key::ValueType::{Duration, Enum, Integer, Map, NonEmptyList, Secret, Text};
use super::key::{TableSchema, ValueType, enum_keywords, optional_key, required_key};
use steerdns_core::observability::eviction::hook::EvictionCause;

pub(super) static HOOK: TableSchema = TableSchema::new(&[
    required_key(
        "kind",
        Enum(&["webhook", "exec"]),
        "Hook type: send an HTTP POST request, or run a program.",
    ),
    optional_key(
        "causes",
        NonEmptyList(&Enum(&enum_keywords(&EvictionCause::ALL))),
        "",
        "Evict only for these causes: `drain` for drained nodes, and `down` for nodes that fail their health \
         checks or are forced down. Defaults to both.",
    ),
    optional_key(
        "clusters",
        NonEmptyList(&Text("cluster", "sin")),
        "",
        "Evict only the nodes of these clusters. Defaults to all clusters.",
    ),
    optional_key(
        "services",
        NonEmptyList(&Text("full service name", "play.live.example.com")),
        "",
        "Services for which a node must be out of rotation. Defaults to all services that use the node. Set \
         this if the services of a node have different health checks.",
    ),
    optional_key(
        "delay",
        Duration("0s", "1h"),
        "1s",
        "Additional wait after the longest TTL of the node's services. Increase this if clients cache DNS \
         responses for longer, or to let them leave a drained node on their own.",
    ),
    optional_key(
        "max_per_minute",
        Integer(1, 1000),
        "10",
        "Maximum number of nodes that the hook evicts per minute, across the fleet. Further evictions wait.",
    ),
    required_key("url", URL, "Endpoint URL. Use `{{token}}` in place of a secret.")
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
        "Time after which the program is killed and the attempt fails.",
    )
    .for_kinds(&["exec"]),
    optional_key(
        "body",
        Secret("JSON with placeholders", "{\"node\": \"{{node}}\"}"),
        "",
        "Template for the request body or the program's standard input. Defaults to a JSON object that \
         describes the node. See [Maintenance](maintenance.md).",
    ),
    optional_key(
        "expect",
        ValueType::Table(&EXPECT),
        "",
        "Response or program output that confirms the eviction.",
    ),
]);
