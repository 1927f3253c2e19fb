"""Configures, starts and drains the nameservers under test."""

import json
import time
import tomllib
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from sandbox import dns
from sandbox.deployment import START_TIMEOUT_SECS
from sandbox.nameserver import Steerdns
from sandbox.network import Network
from sandbox.processes import Daemon, SandboxError, run, wait_until
from sandbox.programs import REFERENCE
from sandbox.topology import CLIENT, NAMESERVER, ZONE, Host, select_nodes

from .model import Plan, Scenario, Server

CLUSTERS = {cluster: ",".join(node.address for node in select_nodes(cluster)) for cluster in ("fra", "sin")}
# The health check settings and the TTL range of each gdnsd. gdnsd lowers the TTL to the time until a node's state could change.
# It has no default TTL for a service, so the default variant uses the default of steerdns.
GDNSD_SETTINGS = {
    Server.GDNSD: ("", "20"),
    Server.GDNSD_TUNED: ("interval = 2, timeout = 1, down_thresh = 2, ok_thresh = 2, up_thresh = 3", "20/1"),
}


class Nameserver(Protocol):
    """A running nameserver."""

    def drain(self, node: Host) -> None:
        """Removes `node` from rotation, and returns when an operator would stop the node."""


def start_nameserver(stack: ExitStack, network: Network, plan: Plan, scenario: Scenario, directory: Path) -> Nameserver:
    """Starts the plan's nameserver without any previous state. It runs until `stack` is closed."""
    if plan.server == Server.STEERDNS:
        return SteerdnsUnderTest(stack, Steerdns(network, plan.steerdns, directory), scenario)
    return GdnsdUnderTest(stack, network, plan.server, directory)


class SteerdnsUnderTest:
    """steerdns with the output of `steerdns init` for cluster faults, and with the reference configuration otherwise."""

    def __init__(self, stack: ExitStack, steerdns: Steerdns, scenario: Scenario) -> None:
        self._steerdns = steerdns
        if scenario.affects_cluster:
            clusters = " ".join(f"--cluster {name}={addresses}" for name, addresses in CLUSTERS.items())
            server = f"--nameserver {NAMESERVER.address} --listen {NAMESERVER.address}:53"
            run(steerdns.command(*f"init --zone {ZONE} --service play=http --service ingest=rtmp {clusters} {server}".split()))
            self._enable_content_steering()
        else:
            steerdns.copy_reference_config()
        stack.callback(steerdns.stop)
        steerdns.start()

    def drain(self, node: Host) -> None:
        run(self._steerdns.command("drain", node.name, "--reason", "benchmark", "--wait", "--timeout", "60s"))

    def _enable_content_steering(self) -> None:
        """Adds the reference deployment's listener and hostnames, which affect no health check and no service."""
        directory = self._steerdns.directory
        https = tomllib.loads((REFERENCE / "steerdns/steerdns.toml").read_text())["https"]
        with (directory / "steerdns.toml").open("a") as config:
            config.write("\n[https]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in https.items()))
        with (directory / f"zones/{ZONE}.zone").open("a") as zone:
            zone.write(f"dns A {NAMESERVER.address}\n")
        expose = tomllib.loads((REFERENCE / f"steerdns/zones/{ZONE}.toml").read_text())["expose"]
        with (directory / f"zones/{ZONE}.toml").open("a") as services:
            services.write("\n[expose]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in expose.items()))


class GdnsdUnderTest:
    """gdnsd with the same services. It has no stream check, eviction or Content Steering."""

    def __init__(self, stack: ExitStack, network: Network, server: Server, directory: Path) -> None:
        check, ttl = GDNSD_SETTINGS[server]
        datacenters = ", ".join(f"{name} = [{addresses}]" for name, addresses in CLUSTERS.items())
        client_subnet = CLIENT.address.rsplit(".", 1)[0] + ".0/24"
        self._admin_state = directory / "state/admin_state"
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

    def drain(self, node: Host) -> None:
        """Forces the node down, and waits until the last answer with its address has expired."""
        self._admin_state.write_text(f"{node.address}/* => DOWN\n")
        ttl_secs = 0

        def is_removed() -> bool:
            nonlocal ttl_secs
            answer = dns.query(NAMESERVER, "play")
            ttl_secs = max(ttl_secs, answer.ttl_secs if answer else 0)
            return answer is not None and node.address not in answer.addresses

        if not wait_until(is_removed, START_TIMEOUT_SECS):
            raise SandboxError(f"gdnsd did not remove {node.name}")
        # Resolvers count in whole seconds.
        time.sleep(ttl_secs + 1)
