"""Configures, starts and drains the nameservers under test."""

import json
import re
import tomllib
from contextlib import ExitStack
from pathlib import Path

from sandbox import dns
from sandbox.deployment import START_TIMEOUT_SECS
from sandbox.nameserver import Steerdns
from sandbox.network import Network
from sandbox.processes import Daemon, SandboxError, run, wait_until
from sandbox.programs import REFERENCE
from sandbox.topology import CLIENT, NAMESERVER, ZONE, select_nodes

from .model import Plan, Scenario, Server

CLUSTERS = {cluster: ",".join(node.address for node in select_nodes(cluster)) for cluster in ("fra", "sin")}
# The health check settings and the TTL range of each gdnsd. gdnsd lowers the TTL to the time until a node's state could change.
# It has no default TTL for a service, so the default variant uses the default of steerdns.
GDNSD_SETTINGS = {
    Server.GDNSD: ("", "20"),
    Server.GDNSD_TUNED: ("interval = 2, timeout = 1, down_thresh = 2, ok_thresh = 1, up_thresh = 3", "5/5"),
    Server.GDNSD_AGGRESSIVE: ("interval = 2, timeout = 1, down_thresh = 1, ok_thresh = 1, up_thresh = 1", "2/1"),
}


def start_nameserver(stack: ExitStack, network: Network, plan: Plan) -> Steerdns | None:
    """Starts the plan's nameserver, which runs until `stack` is closed. Returns `None` for gdnsd."""
    directory = plan.directory / NAMESERVER.name
    if plan.server in GDNSD_SETTINGS:
        _start_gdnsd(stack, network, plan.server, directory)
        return None
    steerdns = Steerdns(network, plan.steerdns, directory)
    if plan.scenario in (Scenario.KILL, Scenario.BLACKHOLE, Scenario.LOSS):
        clusters = " ".join(f"--cluster {name}={addresses}" for name, addresses in CLUSTERS.items())
        server = f"--nameserver {NAMESERVER.address} --listen {NAMESERVER.address}:53"
        run(steerdns.command(*f"init --zone {ZONE} --service play=http --service ingest=rtmp {clusters} {server}".split()))
        _enable_content_steering(directory)
    else:
        steerdns.copy_reference_config()
    if plan.server == Server.STEERDNS_SPREAD:
        services = directory / f"zones/{ZONE}.toml"
        without_backups = re.sub(r"(?m)^backup\b.*\n", "", services.read_text())
        services.write_text(without_backups.replace("[service.play]", "[service.play]\nspread_answers = 2"))
    stack.callback(steerdns.stop)
    steerdns.start()
    return steerdns


def _enable_content_steering(directory: Path) -> None:
    """Adds the reference deployment's listener and hostnames, which affect no health check and no service."""
    https = tomllib.loads((REFERENCE / "steerdns/steerdns.toml").read_text())["https"]
    with (directory / "steerdns.toml").open("a") as config:
        config.write("\n[https]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in https.items()))
    with (directory / f"zones/{ZONE}.zone").open("a") as zone:
        zone.write(f"dns A {NAMESERVER.address}\n")
    with (directory / f"zones/{ZONE}.toml").open("a") as services:
        services.write('\n[expose]\nnames = "nodes"\n')


def _start_gdnsd(stack: ExitStack, network: Network, server: Server, directory: Path) -> None:
    """Starts gdnsd with the same services. It has no stream check, eviction or Content Steering."""
    check, ttl = GDNSD_SETTINGS[server]
    datacenters = ", ".join(f"{name} = [{addresses}]" for name, addresses in CLUSTERS.items())
    client_subnet = CLIENT.address.rsplit(".", 1)[0] + ".0/24"
    for name in ("zones", "state"):
        (directory / name).mkdir(parents=True)
    (directory / "config").write_text(f"""
        options = {{
            listen = {NAMESERVER.address}, udp_threads = 1, tcp_threads = 1, min_ttl = 1
            run_dir = "{directory}/run", state_dir = "{directory}/state"
        }}
        service_types = {{
            http = {{ plugin = http_status, {check} }}
            rtmp = {{ plugin = tcp_connect, port = 1935, {check} }}
        }}
        plugins = {{ geoip = {{
            maps = {{ nearest = {{ datacenters = [fra, sin], nets = {{ {client_subnet} = [sin, fra] }} }} }}
            resources = {{
                play = {{ map = nearest, service_types = http, dcmap = {{ {datacenters} }} }}
                ingest = {{ map = nearest, service_types = rtmp, dcmap = {{ {datacenters} }} }}
            }}
        }} }}
    """)
    records = ["@ SOA ns1 hostmaster 1 1h 15m 2w 5m", "@ NS ns1", f"ns1 A {NAMESERVER.address}"]
    records += [f"{service} {ttl} DYNA geoip!{service}" for service in ("play", "ingest")]
    (directory / "zones" / ZONE).write_text("\n".join(["$TTL 1h", *records, ""]))
    log = directory / "gdnsd.log"
    stack.callback(Daemon(network.on(NAMESERVER, "gdnsd", "-c", directory, "start"), log).kill)
    # gdnsd checks every node once before it answers.
    if not wait_until(lambda: dns.query(NAMESERVER, "play"), START_TIMEOUT_SECS):
        raise SandboxError(f"gdnsd did not start:\n{log.read_text()}")
