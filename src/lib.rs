//! steerdns is an authoritative nameserver for global server load balancing (GSLB). It answers each query with
//! the nearest healthy cluster, and removes a failed node from its responses within one TTL.
//!
//! **The Rust crates and modules are internal** and may change in any release. The supported interfaces are
//! the command line, the configuration and state files, DNS, and the HTTP API.
//!
//! # Design
//!
//! The configuration is compiled into a `Plan`. A `Snapshot` is a plan plus the health of all nodes at one
//! instant, and it is immutable. A pure function answers a query from the current snapshot, without locks or
//! allocations. Every change, such as a probe result, a reload or an override, is an event for a single
//! writer, the `Publisher`, which builds the next snapshot and swaps it in atomically.
//!
//! The query path has its own wire code, for speed; hickory does the lookups and is an optional UDP engine.
//!
//! # Crates
//!
//! Each directory of `src` except `cli` is a crate. Imports point only to earlier rows of this table, and
//! `tests/core/repository/layering.rs` checks the same within a crate and within `cli`.
//!
//! | directory | contents |
//! | --- | --- |
//! | `core/base` | utilities: metrics, TLS client settings, child processes |
//! | `core/dns` | the protocol: wire format, zone lookup, DNSSEC, delegation checks, replicated dynamic records |
//! | `core/topology` | clusters, nodes, the rules for nodes from an inventory, GeoIP data, and the backbone graph |
//! | `core/health` | health check settings, probe scheduling, up/down state machines, quorum, overrides |
//! | `core/steering` | routing policies: ranks the clusters for a client by distance, latency and load |
//! | `core/authority` | `Plan`, `Snapshot` and `Publisher`; query answering, zone transfers, UPDATE, impact analysis |
//! | `core/observability` | events, alerts, eviction, status, `explain`, expectations, time series, traffic shares, history and incident reports |
//! | `core/fleet` | what a fleet member decides: membership, replication of commands, who notifies; the phases of startup and handover |
//! | `config` | parses and validates TOML, zone files and the node lists of inventories |
//! | `import` | converts other nameservers' configurations, for `steerdns import` only |
//! | `net` | DNS transports: UDP, XDP, TCP, TLS, HTTPS and QUIC |
//! | `io` | all other I/O: probes, file loading, the state directory, the admin API and dashboard, notifications, fleet gossip, Git, logs |
//! | `server` | starts the threads and tasks, and connects them |
//! | [`cli`] | the commands, and in `support` what they share |
//!
//! `core`, `config` and `import` use no sockets and no clock: time, bytes and randomness are arguments. Their tests run
//! in virtual time.
//!
//! # A query
//!
//! ```text
//! net/udp                          receives a batch of datagrams, and loads the snapshot once
//!   core/authority/answer/respond  writes each response over its query
//!     core/dns/wire/query          parses the query
//!     core/dns/zone/lookup         finds the name: a precompiled response, or a steered service
//!     core/authority/plan          client subnet or resolver address -> ranked clusters and ECS scope
//!     core/authority/snapshot      picks the first usable cluster and its healthy addresses, or several for a divided A answer
//! net/udp                          sends the batch
//! ```
//!
//! The other transports call the same `respond`. Queries that must wait or are expensive (UPDATE, `_why`,
//! answers that are not signed yet) are deferred to `server/listeners/slow_path`.
//!
//! # A node failure
//!
//! ```text
//! io/probe/runner            runs the probes that core/health/scheduler requests
//! core/health/state_machine  consecutive failures mark the target as down
//! core/health/quorum         in a fleet, combines the votes of all nameservers
//! core/authority/publisher   publishes a snapshot without the node; the next batch of queries uses it
//! server/publishing          logs and persists the change
//! server/alerts              evaluates the new snapshot; io/notifier delivers the alerts
//! server/eviction            one TTL later, runs the hooks that disconnect the node's clients, if any
//! ```
//!
//! # Other changes
//!
//! - **Reload** (SIGHUP, a command, a changed file or a new Git commit): `server/config` compiles a new plan
//!   while the old one serves, and applies it completely or not at all.
//! - **Restart**: systemd holds the listening sockets (`cli/fd_store`), and the next process takes them from
//!   `net/socket_pool` with the queries that arrived in between.
//! - **Handover** (`steerdns replace`): `server/handover` starts a new process, and passes it the sockets and the
//!   state directory while the old DNS threads keep answering.
//! - **Operator request**: `io/admin` authenticates and parses it, and `server/admin` executes it and writes the
//!   audit log. `core/fleet` replicates it to the other nameservers.
//! - **Dynamic update** (RFC 2136): `server/dynamic_update` journals and replicates it before it responds.
//! - **Inventory**: `server/inventory` fetches a cluster's list of nodes, and the publisher applies it
//!   without a reload.
//! - **Prediction** (`drill`): the command copies the server's state into a publisher of its own
//!   (`core/authority/publisher/live_state`), and simulates the failure there.
//! - **Latency and load**: `server/traffic/balancer` reranks the clusters once a second.
//! - **Graphs and traffic shares**: `server/series` samples the query and probe counters once a second.
//!
//! # Invariants
//!
//! - No input from the network causes a panic, an unbounded allocation or an unbounded loop.
//! - Whether a name exists never depends on the client (RFC 7871 §7.4), and the ECS scope never depends on
//!   health. Health empties an answer only if IPv6 is down while IPv4 works.
//! - Responses never contain a third party's addresses: a service that may use a CDN is a CNAME for every
//!   client and record type.
//!
//! `docs/overview.md` defines the terms that operators use, such as service, policy, cluster and fleet.

pub mod cli;
