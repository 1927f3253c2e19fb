//! **steerdns**: an authoritative nameserver for a delegated subdomain. It sends every viewer and every
//! streamer to the nearest healthy cluster, and takes a dead node out of its answers within one TTL.
//!
//! One pure function answers a query from one immutable [`authority::snapshot::Snapshot`]. Every change (a
//! probe's outcome, a reload) is an event for one writer, the [`authority::publisher::Publisher`], which
//! makes the next Snapshot.
//!
//! # How a query flows
//!
//! ```text
//! io/net/udp   receives a batch of datagrams; the batch shares one Snapshot and one `now`
//!   serving/answer/ahead   reads all questions and prefetches what their answers need, before the first one is answered
//!   serving/answer/respond: respond(&snapshot, &mut worker, now, buf, len, peer, transport) -> Reply      answers in place
//!     dns/wire/query    bytes -> Query {qtype, qclass, edns, tsig}, with the name lower-cased and hashed; or a Reject
//!     dns/zone/lookup   one hash probe -> Found::{Template, Steered, Bound, Alias, Dname, Outside}
//!       plan.place(client) -> (ranked list, slot, scope); snapshot.choose -> the first open pool -> its address set
//!     copies a template, or writes the addresses of the set; applies the rate limit of the client's network; header, OPT
//! io/net/udp   sends the batch, and counts the facts
//! Reply = Drop | Limited | Done(len, Fact) | Later(Ask) | Stream(Transfer)
//!     Later: the cold lane (`_why`, UPDATE, answers that lack a signature, and steered questions before the first probes end);
//!     Stream: AXFR and IXFR, message by message
//! ```
//!
//! With `engine = "xdp"`, [`io::net::xdp`] takes batches of frames from an interface's queues, in front of
//! the sockets, and answers them by the same loop.
//!
//! TCP, TLS, HTTP and QUIC ([`io::net::stream`], [`io::net::http`], [`io::net::quic`]) call the same
//! `respond`, message by message. Only the manifests for players come from [`authority::content_steering`].
//!
//! Copies of queries and answers go to dnstap and the log: [`authority::answer::query_tap`] --bounded
//! queue--> `server::listeners::query_log` --> [`io::dnstap`], the log.
//!
//! # How a probe's outcome flows
//!
//! ```text
//! io/probe/schedule   runs on threads of its own; starts the probes that health::rounds asks for, and reports their outcomes to it
//!   health/rounds       a state machine for each target: health/pace times its probes, health/tracker concludes its verdict
//!   --Report: targets whose verdict or details changed--> publisher.handle(event, now); publisher.publish(now) -> (Option<Snapshot>, News)
//!     --Snapshot--> Live --> the next batch of queries          --News--> log, stats, state directory
//! ```
//!
//! Alerts follow from the current state, not from events: `server::alerts` reads the Snapshot in force,
//! [`observability::alert::manager`] decides when an alert fires, and [`io::notifier`] sends it.
//!
//! Operators and their tools send requests to [`io::admin::routes`]: commands through a Unix socket, browsers
//! and programs through the admin listener. [`server::stats`] keeps the latest events for clients that follow
//! them, and `server::admin::audit_log` writes each change to the audit log.
//!
//! `server::history` compares each Snapshot with the one before on a thread of its own
//! ([`observability::history::outages`], [`observability::history::traffic_shifts`]), and appends what
//! changed to the history in the state directory, with changes, alerts and notifications. `steerdns report`
//! makes one [`observability::history::report`] of the histories of a fleet.
//!
//! With `failback = "manual"`, [`health::failback`] remembers that a cluster has failed: its pools are up,
//! but closed to all slots, until an operator clears it.
//!
//! Once a second, apart from that flow, `server::traffic::balancer` reads the latency and the load that
//! probes measured ([`health::quality`]), [`authority::rerank`] derives the current order of the ranked
//! lists, and `PublisherEvent::Reranked` puts it in force.
//!
//! SIGHUP, a command, changed files (`server::config::file_watcher`) and a new commit of the repository
//! (`server::config::git_sync`, [`io::git`]) all cause a reload in the same way (`server::config::reload`):
//! the files are read beside what serves, and come in force as a whole or not at all.
//! `server::config::removal_guard` compares the services and clusters that they offer with those of before:
//! what takes much away is told, or waits for an operator's word.
//!
//! In a fleet, `server::fleet` writes this server's verdicts and operators' changes for the other nameservers
//! ([`io::fleet`]), and hears theirs: `PublisherEvent::QuorumChanged` has their votes, and [`health::quorum`]
//! makes one verdict of all.
//!
//! An UPDATE goes from the cold lane to [`server::dynamic_update`]: [`authority::update`] judges it, the
//! journal in the state directory keeps its writes, `PublisherEvent::DynamicUpdate` applies them, and
//! `server::fleet` pushes them to the other nameservers before the client gets its answer.
//!
//! Reloads, overrides by command (`PublisherEvent::Override`), and what probes learn beside their outcome
//! (`PublisherEvent::ProbeDetail`) are events for the Publisher, too. So a server's life can be replayed as a
//! list of events with times. A reload and an override also change the [`health::scheduler::ProbeList`] of
//! targets for the state machines.
//!
//! # Rooms, bottom first
//!
//! The folders of `src` are rooms. A room may import those that this list has before it, and no others.
//! `tests/core/layering.rs` checks that, and which modules of one room may import which.
//!
//! - [`base`]: tools that know nothing of DNS. [`base::metrics`]: counters and histograms, and their text for
//!   Prometheus. [`base::parallel`]: runs divisible work on two threads. [`base::processes`]: a command with
//!   all processes that it starts. [`base::io_error`]: connection errors in an operator's words.
//!   [`base::private_dir`]: directories that only the server's user may open. [`base::markdown`]: text that
//!   stays text in Markdown. [`base::tls_client`]: which servers probes and notifications trust, and client
//!   certificates. [`base::uri`]: percent-encoding of paths.
//! - [`dns`]: the protocol. [`dns::wire`]: names, queries, EDNS, TSIG, headers of responses; octets in,
//!   octets out. [`dns::zone`]: all names of all zones, and their answers as wire templates. [`dns::dnssec`]:
//!   keys, their rollover, and the signatures of answers. [`dns::dynamic`]: the RRsets that machines wrote,
//!   and their replication.
//! - [`topology`]: [`topology::geo`], the place of an address (databases, geofeeds, the built-in tables), and
//!   the prefix map; [`topology::cluster`]: clusters, nodes, their addresses.
//! - [`health`]: checks; a state machine for each probed target; what the publisher knows of targets; the
//!   one-TTL promise.
//! - [`steering`]: policies compiled to maps (address -> ranked list and tile), slots, the nodes of a slot,
//!   the choice; which clients move so that no cluster is overloaded ([`steering::balance`]).
//! - [`authority`]: from compiled files and verdicts to answers.
//!   - [`authority::plan`]: the compiled files; `placed` there looks up a client's ranked list, slot, and the
//!     ECS scope of its answer. [`authority::snapshot`]: a Plan with the health of one instant.
//!     [`authority::publisher`]: the one writer of Snapshots. [`authority::dynamic`]: the written records of
//!     each dynamic zone, in maps that Snapshots share, so that a change copies little.
//!     [`authority::snapshot::view`]: a service from the files or a dynamic name, for answers and for all
//!     that evaluates them.
//!   - [`authority::impact`]: the effect of a failure in numbers, from two Snapshots of one Plan; which
//!     cluster serves which places of the world. [`authority::rerank`]: the current order of ranked lists,
//!     after penalties for quality and the balance of load.
//!   - [`authority::answer`]: packet -> Reply. [`authority::answer::counters`] declares the counters of a
//!     thread, [`authority::answer::metrics`] adds them up for Prometheus. Rare questions have modules of
//!     their own: options and signatures, bindings (HTTPS, SVCB, SRV), DNAME, other classes, transfers.
//!   - [`authority::export`]: editions of zones for secondaries. [`authority::update`]: the effect of an
//!     UPDATE (RFC 2136), which may change dynamic zones and ACME challenge records.
//!     [`authority::content_steering`]: the clusters of a service in a client's order, for players that
//!     change over while they play.
//! - [`observability`]: what operators learn. [`observability::explain`]: the reasons for a choice.
//!   [`observability::why_txt`]: those reasons as TXT records, for dig. [`observability::alert`]: what is
//!   wrong with what viewers notice ([`observability::alert::summary`]), when an alert fires, and its text.
//!   [`observability::status`]: the types of `/status`. [`observability::expectation`]: what operators expect
//!   of their files, tested in worlds with nodes down. [`observability::history`]: what happened, as entries
//!   of a log and as a report.
//! - [`config`]: what operators write: text in, types or Issues out. The only room that knows TOML.
//!   [`config::import`]: converts another server's configuration into such texts. [`config::init`]: writes
//!   the first ones, for `steerdns init`.
//! - [`io`]: sockets, disks and other programs. No module of this room imports another but [`io::clock`], the
//!   wall clock, so each can be read alone.
//!   - [`io::net`] answers queries. [`io::probe`] probes nodes. [`io::dns_notify`] sends NOTIFY to
//!     secondaries. [`io::dnstap`] sends copies of messages. [`io::fleet`] connects the nameservers of the
//!     same zones.
//!   - [`io::admin`] serves operators: the page, the API, the control socket. [`io::notifier`] sends alerts.
//!     [`io::logs`] writes the log.
//!   - [`io::load`] reads the operators' files, and keeps compiled maps and places. [`io::state`] reads and
//!     writes the state directory: verdicts, overrides, written records, keys, the history. [`io::git`] runs
//!     that program.
//! - [`server`]: starts and connects everything. [`server::stats`]: counts and measurements of a running
//!   server. [`server::backup`]: a server's files and state in one archive, and their restore; a copy of the
//!   last good files, for a start that finds files with errors.
//! - [`cli`]: the commands.
//!
//! # Common additions
//!
//! - A kind of check: its settings in `health/check`, their text in `files/clusters/checks` and
//!   `config/schema/checks`, its probe in `io/probe`.
//! - A kind of receiver for alerts: `files/server/alerts` and `config/schema/alerts`, its text in
//!   `insight/alert/message`. `io/courier` sends it, and judges the response in `refusal`.
//! - A counter of queries: a row of the table in `serving/answer/tally`.
//!
//! # Words
//!
//! *Zone*: a delegated subdomain. *Service*: an owner name whose A/AAAA are steered. *Policy*: which
//! clusters, in which order, for which clients. *Cluster*: one place with nodes. *Node*: one machine.
//! *Client*: the network that an answer is for: the query's client subnet, else the resolver's address.
//! *Place*: an address's known location and AS. *Tile*: a network all of whose clients get the same *ranked
//! list*. *Slot*: one of 64 equal shares of a policy's clients. *Share*: the part of the clients that gets
//! certain clusters first. *Pool*: a cluster's addresses of one family under one check. *Check*: how a node
//! is probed. *Outcome*: the result of one probe. *Verdict* (up, suspect, down, unknown): the conclusion from
//! several. *Way*: the network path to a node, as probes measure it. *Override*: an operator's `drain`,
//! `down` or `up`, which outranks verdicts. *Fleet*: the nameservers of the same zones. *Vantage*: a
//! nameserver as a place from which nodes are probed. *Writer*: a cluster, or all ordinary keys, as the owner
//! of records in a dynamic zone.
//!
//! DNSSEC *signs* answers ([`dns::dnssec`]); signatures between two machines (RFC 8945) are always called
//! *TSIG*. *Records* are resource records; counts and measurements are *stats*.
//!
//! A verdict has a type for each stage:
//!
//! | stage | type |
//! | --- | --- |
//! | the result of one probe; with its times; with its target | [`health::verdict::ProbeResult`], [`health::verdict::TimedProbeResult`], [`health::scheduler::TargetResult`] |
//! | the state machine that concludes from them | [`health::state_machine::VerdictTracker`] |
//! | its conclusion; with its age and cause | [`health::verdict::Verdict`], [`health::verdict::DatedVerdict`] |
//! | what the publisher knows of the target | [`health::target_status::TargetVerdict`] |
//! | the same for one check of a pool, after hold-down and the fleet's votes | [`health::state_table::MemberVerdict`] |
//! | what a Snapshot tells of the target | [`authority::snapshot::TargetState`] |
//!
//! # Deliberately absent
//!
//! - Nothing received from the network can panic, allocate without bound, or loop without bound.
//! - No global, no lock on the path of a query; no struct that owns the subsystems and is imported by them.
//! - No TOML outside [`config`], no clock, socket or disk below [`io`].
//! - No name whose existence depends on the client (RFC 7871 §7.4), and no scope that depends on health. The
//!   one answer that health can empty is that of an address family which is down while the other works.
//! - No answer with addresses of others: a service that may lead to a CDN is a CNAME for every client and
//!   type ([`authority::plan::services`]).

pub mod cli;
