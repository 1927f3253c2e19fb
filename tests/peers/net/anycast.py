"""A nameserver that is set up as docs/anycast.md says announces its addresses to a router, and withdraws them.

usage: unshare --map-root-user --net --pid --kill-child --mount-proc python3 anycast.py STEERDNS BIRD

This process is in the router's network namespace. The nameserver has a second one.
"""
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from pathlib import Path

STEERDNS, BIRD = sys.argv[1:]
ROOT = Path(__file__).resolve().parents[3]
PACKAGED = ROOT / "packaging/anycast"
ANYCAST = ["192.0.2.53", "2001:db8:53::53"]
UNICAST = "198.51.100.11"
TIMEOUT_S = 90

ROUTER_CONFIG = """
router id 198.51.100.1;
protocol device {}
protocol kernel { ipv4 { export all; }; }
protocol kernel { ipv6 { export all; }; }
template bgp nameserver { local as 64496; connect delay time 1; connect retry time 1; }
protocol bgp from nameserver { neighbor 198.51.100.11 as 64500; ipv4 { import all; export none; }; }
protocol bgp from nameserver { neighbor 2001:db8:1::11 as 64500; ipv6 { import all; export none; }; }
"""


def run(*argv: str | Path) -> str:
    """Runs a command that must succeed, and returns its output."""
    result = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    assert result.returncode == 0, f"{argv}: {result.stdout}{result.stderr}"
    return result.stdout


def wait_until(description: str, is_done: Callable[[], bool]) -> None:
    """Polls until the condition is true, and fails after a timeout."""
    deadline = time.monotonic() + TIMEOUT_S
    while not is_done():
        assert time.monotonic() < deadline, f"timed out: {description}"
        time.sleep(0.1)


def printed_block(start: str) -> str:
    """Returns the code block of the manual's page that starts with this text."""
    blocks = re.findall(r"```\w+\n(.*?) *```", (ROOT / "docs/anycast.md").read_text(), re.DOTALL)
    (block,) = (block for block in map(textwrap.dedent, blocks) if block.startswith(start))
    return block


def printed_commands(start: str) -> list[list[str]]:
    """Returns the commands, without `sudo`, of the code block that starts with this command."""
    return [shlex.split(line)[1:] for line in printed_block(f"sudo {start}").splitlines()]


def unit_command(key: str) -> list[str]:
    """Returns a command of the health check's systemd unit, with the script's path in the repository."""
    (line,) = re.findall(rf"(?m)^{key}=(.*)", (PACKAGED / "steerdns-anycast.service").read_text())
    return [word.replace("/usr/bin/", f"{PACKAGED}/") for word in shlex.split(line)]


def create_nameserver_network() -> list[str]:
    """Creates the nameserver's network namespace and its link to the router. Returns the prefix that runs a command in it."""
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
    assert holder.stdout and holder.stdout.readline()
    enter = ["nsenter", "--net", "--target", str(holder.pid)]
    run("ip", "link", "add", "name", "eth0", "type", "veth", "peer", "name", "eth0", "netns", str(holder.pid))
    for prefix, host in ([], 1), (enter, 11):
        run(*prefix, "ip", "address", "add", f"198.51.100.{host}/24", "dev", "eth0")
        run(*prefix, "ip", "address", "add", f"2001:db8:1::{host}/64", "dev", "eth0", "nodad")
        for interface in "lo", "eth0":
            run(*prefix, "ip", "link", "set", interface, "up")
    return enter


def is_answering(address: str) -> bool:
    """Returns whether a query from the router to this address gets the example's SOA record."""
    argv = ["dig", "+short", "+tries=1", "+timeout=5", f"@{address}", "live.example.com", "SOA"]
    return "hostmaster" in subprocess.run(argv, capture_output=True, text=True, check=False).stdout


def routed_addresses() -> list[str]:
    """Returns the addresses for which the router has a BGP route."""
    routes = run("ip", "-4", "route", "show", "proto", "bird") + run("ip", "-6", "route", "show", "proto", "bird")
    return [route.split()[0] for route in routes.splitlines()]


def expect_announced(event: str) -> None:
    """Waits until the router has both routes and its queries to both anycast addresses are answered."""
    wait_until(f"announced after {event}", lambda: routed_addresses() == ANYCAST and all(map(is_answering, ANYCAST)))


def expect_withdrawn(event: str) -> None:
    """Waits until the router has neither route."""
    wait_until(f"withdrawn after {event}", lambda: not routed_addresses())


def main(directory: Path) -> None:
    """Runs the scenario with its files in `directory`."""
    enter = create_nameserver_network()
    for command in printed_commands("ip address add"):
        run(*enter, *command)
    config = directory / "steerdns.toml"
    # The second signal ends the delay, so the test does not depend on how fast the routes change.
    config.write_text(re.sub(r'shutdown_delay = ".*"', 'shutdown_delay = "10m"', printed_block("# steerdns.toml\nlisten")))
    shutil.copytree(ROOT / "packaging/etc/zones", directory / "zones")
    (directory / "router.conf").write_text(ROUTER_CONFIG)
    subprocess.Popen([BIRD, "-f", "-c", directory / "router.conf", "-s", directory / "router.ctl"])
    subprocess.Popen([*enter, BIRD, "-f", "-c", PACKAGED / "bird.conf", "-s", directory / "bird.ctl"])
    run(*enter, *unit_command("ExecStartPre"))
    health_check = subprocess.Popen([*enter, *unit_command("ExecStart")])
    serve: list[str | Path] = [*enter, STEERDNS, "serve", "--config", config]
    server = subprocess.Popen(serve)
    expect_announced("the start")

    run(STEERDNS, *printed_commands("steerdns withdraw")[0][1:], "--config", config)
    expect_withdrawn("`steerdns withdraw`")
    wait_until("a withdrawn server answers", lambda: is_answering(UNICAST))
    run(STEERDNS, *printed_commands("steerdns announce")[0][1:], "--config", config)
    expect_announced("`steerdns announce`")

    server.terminate()
    expect_withdrawn("SIGTERM")
    wait_until("the server answers during the shutdown delay", lambda: is_answering(UNICAST))
    server.terminate()
    assert server.wait(TIMEOUT_S) == 0
    server = subprocess.Popen(serve)
    expect_announced("a restart")

    server.kill()
    expect_withdrawn("a crash")
    subprocess.Popen(serve)
    expect_announced("the recovery from a crash")

    health_check.kill()
    run(*enter, *unit_command("ExecStopPost"))
    expect_withdrawn("the end of the health check")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        main(Path(temporary))
