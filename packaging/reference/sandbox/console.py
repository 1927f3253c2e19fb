"""The prompt at which the user watches and breaks the deployment."""

import cmd
import shlex
import subprocess
from collections.abc import Callable

from . import dns
from .deployment import Deployment
from .nameserver import Steerdns
from .processes import Daemon
from .programs import REFERENCE
from .topology import NAMESERVER, NODES, PLAY_HOSTNAMES, RESOLVER, ZONE, Host, select_nodes

STREAM = "show"
GUIDE = f"""
An encoder in Kuala Lumpur is publishing the stream `{STREAM}`. The clusters are `sin` (nearest) and `fra`, with two nodes each.
Every node has the role `edge`, and all but `fra-2` also have `ingest`.

Watch it:
  browser               Open http://play.{ZONE}/ in Chromium (HLS with Content Steering)
  ffplay                Play rtmp://play.{ZONE}/watch/{STREAM}
  clients               Show the DNS answers, and the connections to each node
  steerdns ARGUMENTS    Run a steerdns command, such as `steerdns status` or `steerdns events`
  !COMMAND              Run a shell command on the client host, such as `!curl play.{ZONE}/hls/{STREAM}.m3u8`

Break it (TARGET is a cluster or a node, such as `sin` or `sin-1`):
  kill TARGET           Kill nginx
  blackhole TARGET      Drop all packets
  freeze TARGET         Cut the path to the origin, so that the node responds but its streams stop
  repair                Undo all of these faults
  steerdns drain TARGET --reason test --wait

Type `help` to show this text again, and `quit` to stop everything.
"""


class Console(cmd.Cmd):
    """Runs the commands that `GUIDE` describes."""

    intro = GUIDE
    prompt = "reference> "

    def __init__(self, deployment: Deployment, steerdns: Steerdns) -> None:
        super().__init__()
        self._deployment = deployment
        self._steerdns = steerdns

    def do_browser(self, _: str) -> None:
        # The browser's user is root in this namespace, and the steering server has a self-signed certificate.
        options = "--no-sandbox --no-first-run --no-proxy-server --ignore-certificate-errors --user-data-dir=browser"
        self._open_window("chromium", f"chromium {options} http://play.{ZONE}/")

    def do_ffplay(self, _: str) -> None:
        play = shlex.join([str(REFERENCE / "clients/play.sh"), STREAM, "mpegts", *PLAY_HOSTNAMES])
        # `kill 0` also ends the reconnect loop when the window is closed.
        self._open_window("ffplay", f"{play} | (ffplay -v error -; kill 0)")

    def do_clients(self, _: str) -> None:
        answers = [dns.query(server, "play") for server in (NAMESERVER, RESOLVER)]
        print("node   nameserver  resolver  HTTP  RTMP")
        for node in NODES:
            served, cached = ("returned" if answer and node.address in answer.addresses else "-" for answer in answers)
            http, rtmp = (self._deployment.network.count_client_connections(node, port) for port in (80, 1935))
            print(f"{node.name:7}{served:12}{cached:10}{http:4}{rtmp:6}")

    def do_steerdns(self, arguments: str) -> None:
        self.do_shell(f"{shlex.join(map(str, self._steerdns.command()))} {arguments}")

    def do_shell(self, command: str) -> None:
        self.stdout.flush()
        subprocess.run(command, shell=True, stdin=None if self.stdin.isatty() else subprocess.DEVNULL)

    def do_kill(self, target: str) -> None:
        self._inject(self._deployment.kill, target)

    def do_blackhole(self, target: str) -> None:
        self._inject(self._deployment.blackhole, target)

    def do_freeze(self, target: str) -> None:
        self._inject(self._deployment.freeze, target)

    def do_repair(self, _: str) -> None:
        self._deployment.repair()

    def do_help(self, arg: str) -> None:
        print(GUIDE)

    def do_quit(self, _: str) -> bool:
        return True

    do_exit = do_EOF = do_quit

    def emptyline(self) -> bool:
        return False

    def default(self, line: str) -> None:
        print(f"unknown command `{line.split()[0]}`: type `help` for a list")

    def _inject(self, fault: Callable[[Host], None], target: str) -> None:
        nodes = select_nodes(target)
        if not nodes:
            print(f"unknown target `{target}`: use sin, fra, {', '.join(node.name for node in NODES)}")
        for node in nodes:
            fault(node)

    def _open_window(self, name: str, command: str) -> None:
        log = self._deployment.directory / f"{name}.log"
        Daemon(["sh", "-c", command], log)
        print(f"starting {name}; if no window opens, see {log}")
