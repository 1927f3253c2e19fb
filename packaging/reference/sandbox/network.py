"""A private network in which every host is a network namespace, connected to one router."""

import os
import subprocess
import sys
from pathlib import Path

from .processes import Command, Daemon, SandboxError, run
from .topology import CLIENT, HOSTS, RESOLVER, Host

ROUTER = Host("router", "198.18.0.1", "")
DELAY_DEVICE = "delay"
# The router's routing table for packets that must be delayed.
DELAY_TABLE = 100
# Jumbo frames between servers save CPU time in `delay.py`. The client's MTU affects the size of the encoder's send buffer.
SERVER_MTU, CLIENT_MTU = 9000, 1500


def isolate(command: Command) -> list[str | Path]:
    """Wraps `command` so that it runs in new namespaces. No packet leaves them, and no process outlives the caller."""
    user = [] if os.geteuid() == 0 else ["--map-root-user"]
    unshare = ["unshare", *user, "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    # The shell stays as process 1, to reap orphans.
    return ["setpriv", "--pdeathsig", "KILL", *unshare, "sh", "-c", '"$@"; exit', "sh", *command]


class Network:
    """The network of all hosts. The calling process must run under `isolate`, and becomes the client host."""

    def __init__(self, directory: Path, rtt_ms: float) -> None:
        if os.getppid() != 1 or run(["ip", "-o", "link", "show", "up"]):
            raise SandboxError("cannot create the network outside of a private namespace")
        self._directory = directory
        directory.mkdir()
        for host in (ROUTER, *HOSTS):
            self._namespace(host).touch()
            if host == CLIENT:
                run(["mount", "--bind", "/proc/self/ns/net", self._namespace(host)])
            else:
                run(["unshare", f"--net={self._namespace(host)}", "true"])
        settings = "echo 1 >ip_forward; echo 0 >conf/all/rp_filter; echo 0 >conf/default/rp_filter"
        run(self.on(ROUTER, "sh", "-ec", f"cd /proc/sys/net/ipv4; {settings}"))
        self._ip(ROUTER, "link set lo up", f"address add {ROUTER.address}/32 dev lo")
        for host in HOSTS:
            self._connect(host)
        self._replace_system_file("resolv.conf", f"nameserver {RESOLVER.address}\n")
        self._replace_system_file("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n")
        if rtt_ms > 0:
            self._add_delay(rtt_ms / 2)

    def on(self, host: Host, *command: str | Path) -> list[str | Path]:
        """Wraps `command` so that it runs on `host`."""
        return ["nsenter", f"--net={self._namespace(host)}", *command]

    def blackhole(self, host: Host, peer: Host | None = None) -> None:
        """Silently drops the packets between `host` and `peer`, or all packets of `host`."""
        other = peer.address if peer else "0.0.0.0/0"
        rules = f"ip saddr {host.address} ip daddr {other} drop; ip saddr {other} ip daddr {host.address} drop"
        self._filter(ROUTER, "forward", rules)

    def lose_tcp_packets(self, percent: int) -> None:
        """Drops a random share of all TCP packets, in each direction."""
        self._filter(ROUTER, "forward", f'iifname "to-*" meta l4proto tcp numgen random mod 100 < {percent} drop')

    def refuse(self, host: Host, peer: Host) -> None:
        """Makes `host` refuse TCP connections from `peer`."""
        self._filter(host, "input", f"ip saddr {peer.address} meta l4proto tcp reject with tcp reset")

    def stop_refusing(self, host: Host) -> None:
        """Undoes `refuse`."""
        run(self.on(host, "nft", "flush ruleset"))

    def repair(self) -> None:
        """Undoes every `blackhole`."""
        run(self.on(ROUTER, "nft", "flush ruleset"))

    def count_client_connections(self, host: Host, port: int) -> int:
        """Returns the number of connections that the client host has to a port of `host`."""
        return len(run(["ss", "-Htn", "state", "established", "dst", f"{host.address}:{port}"]).splitlines())

    def _namespace(self, host: Host) -> Path:
        return self._directory / host.name

    def _ip(self, host: Host, *commands: str) -> None:
        run(self.on(host, "ip", "-batch", "-"), "\n".join(commands), cwd=self._directory)

    def _filter(self, host: Host, hook: str, rules: str) -> None:
        run(self.on(host, "nft", "-f", "-"), f"table ip faults {{ chain faults {{ type filter hook {hook} priority 0; {rules}; }}; }}")

    def _connect(self, host: Host) -> None:
        link, mtu = f"to-{host.name}", CLIENT_MTU if host == CLIENT else SERVER_MTU
        veth = f"link add name {link} mtu {mtu} up type veth peer name eth0 mtu {mtu} netns ./{host.name}"
        self._ip(ROUTER, veth, f"route add {host.address} dev {link}")
        default_route = f"route add default via {ROUTER.address} dev eth0 onlink"
        self._ip(host, "link set lo up", "link set eth0 up", f"address add {host.address}/32 dev eth0", default_route)

    def _replace_system_file(self, name: str, text: str) -> None:
        (self._directory / name).write_text(text)
        run(["mount", "--bind", self._directory / name, f"/etc/{name}"])

    def _add_delay(self, one_way_ms: float) -> None:
        """Routes the packets between sites through `delay.py`, which also works on kernels without netem."""
        log = self._directory / "delay.log"
        command = self.on(ROUTER, sys.executable, Path(__file__).with_name("delay.py"), DELAY_DEVICE, str(one_way_ms))
        relay = Daemon(command, log, subprocess.PIPE).process
        if not (relay.stdout and relay.stdout.readline()):
            raise SandboxError(f"cannot delay packets:\n{log.read_text()}")
        pairs = [(source, target) for source in HOSTS for target in HOSTS if source.site != target.site]
        rules = [f"rule add iif to-{source.name} to {target.address} table {DELAY_TABLE}" for source, target in pairs]
        link = f"link set {DELAY_DEVICE} mtu {SERVER_MTU} up txqueuelen 10000"
        self._ip(ROUTER, link, f"route add default dev {DELAY_DEVICE} table {DELAY_TABLE}", *rules)
