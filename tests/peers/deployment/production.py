"""Follows docs/production.md on three nameservers, and then stops a cluster: the resolver fails over, and each outage pages once.
The page's commands must also report a closed fleet port, wrong glue and a wrong `listen` address, and must pass on a
second platform with roles, a CDN and a staging name.

usage: unshare --map-root-user --net --pid --kill-child --mount-proc python3 production.py STEERDNS

This process is on the workstation, which also routes between the nameservers and runs the Git host, the nodes (nginx and
node_exporter), the parent zone (Knot), the resolver (Unbound), the canaries and the alert receivers. Each nameserver has its own
network, /etc/steerdns and /var/lib.
"""
import json
import os
import re
import shutil
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

STEERDNS = Path(sys.argv[1]).resolve()
ROOT = Path(__file__).resolve().parents[3]
NAMESERVERS = {"ns1": "192.0.2.53", "ns2": "203.0.113.53", "ns3": "198.51.100.53"}
CLUSTERS = {"sin": {"192.0.2.11", "192.0.2.12"}, "fra": {"203.0.113.11", "203.0.113.12"}}
WORKSTATION, PARENT, RESOLVER = "198.51.100.1", "198.51.100.2", "198.51.100.3"
CDN, STAGING = "198.51.100.4", "198.51.100.5"
TIMEOUT_S = 60
# Long enough for a second nameserver to send a duplicate of a page.
QUIET_S = 10

# The only changes to the page.
REPLACEMENTS = {
    "https://events.pagerduty.com": "http://127.0.0.1:8080",
    "https://hooks.slack.com": "http://127.0.0.1:8080",
    "[alert.to.pager]": '[alert]\nhold = "2s"\ngroup_wait = "1s"\n\n[alert.to.pager]',
    'device="eth0"': 'device="ns1"',
    "--kill sin --yes": "--kill sin --yes --duration 12s",
}

ADDED_CLUSTERS = f"""
[cluster.cdn]
target = "play.cdn.example.net"

[cluster.stg]
place = "Frankfurt"
roles = ["staging"]
node.stg-1 = ["{STAGING}"]
"""

ADDED_SERVICES = """
[service.ingest]
role = "ingest"
check = "play"
demand = 0.01

[service.staging]
role = "staging"
check = "play"
critical = false
"""

# A user namespace has only one user, so neither sudo nor sshd can run in it.
STAND_INS = {
    "sudo": '[ "$1" != -u ] || shift 2; exec "$@"',
    "ssh-keyscan": 'echo "$1 ssh-ed25519 AAAA"',
    "ssh": """
        host=$1; shift
        [ "$host" != git@git.example.com ] || { cd "$SCENARIO/git" && exec sh -c "$*"; }
        unset STEERDNS_SERVER STEERDNS_TOKEN STEERDNS_CA_FILE
        exec nsenter --net --mount --target "$(cat "$SCENARIO/$host/pid")" env HOST="$host" sh -c "$*"
    """,
    "systemctl": """
        [ "$*" = "restart steerdns" ] || exit 1
        cd "$SCENARIO/$HOST"
        [ ! -e service ] || { kill "$(cat service)"; flock lock true; }
        : >log
        flock --no-fork lock $EXEC_START >>log 2>&1 </dev/null &
        echo $! >service
        until grep -q 'answering on' log; do kill -0 $! || { cat log; exit 1; }; sleep 0.1; done
    """,
}

KNOT_CONFIG = """
server:
  listen: {parent}@53
  rundir: {directory}
database:
  storage: {directory}
zone:
  - domain: .
    file: {directory}/root.zone
"""

UNBOUND_CONFIG = """
server:
  interface: {resolver}
  access-control: 0.0.0.0/0 allow
  username: ""
  chroot: ""
  pidfile: ""
  directory: "{directory}"
  use-syslog: no
  do-ip6: no
  module-config: "subnetcache iterator"
  send-client-subnet: 0.0.0.0/0
stub-zone:
  name: "."
  stub-addr: {parent}
"""

# The action and the deduplication key of each PagerDuty event.
pages: list[tuple[str, str]] = []
chat_paths: list[str] = []
# The source and destination address of each connection to a canary.
canary_probes: set[tuple[str, str]] = set()


class Receiver(BaseHTTPRequestHandler):
    """Records the requests to PagerDuty and Slack."""

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if body.get("routing_key") == "ROUTING-KEY":
            pages.append((body["event_action"], body["dedup_key"]))
        else:
            chat_paths.append(self.path)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Canary(socketserver.BaseRequestHandler):
    """Records a connection, and closes it."""

    def handle(self) -> None:
        canary_probes.add((self.client_address[0], self.request.getsockname()[0]))


def run(command: str, host: str | None = None, stdin: str = "", check: bool = True) -> str:
    """Runs a shell command on a nameserver, or else on the workstation, and returns its output."""
    argv = ["ssh", host, command] if host else ["bash", "-e", "-o", "pipefail", "-c", command]
    result = subprocess.run(argv, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, timeout=TIMEOUT_S)
    assert result.returncode == 0 or not check, f"$ {command}\n{result.stdout}"
    return result.stdout


def wait_until(description: str, is_done: Callable[[], bool]) -> None:
    """Polls until the condition is true, and fails after a timeout."""
    deadline = time.monotonic() + TIMEOUT_S
    while not is_done():
        assert time.monotonic() < deadline, f"timed out: {description}; pages: {pages}"
        time.sleep(0.2)


def matches(expected: list[str], output: str) -> bool:
    """Compares lines in any order. `…` matches any text, and on a line of its own it allows further lines."""
    lines = output.splitlines()
    patterns = [".*".join(map(re.escape, line.split("…"))) for line in expected if line != "…"]
    has_all = all(any(re.fullmatch(pattern, line) for line in lines) for pattern in patterns)
    return has_all and ("…" in expected or len(lines) == len(expected))


def run_printed(command: str, expected: list[str], host: str | None) -> None:
    """Runs a command of the page, and compares its output. Only read-only commands are retried."""
    print(f"{host or 'workstation'}$ {command}", flush=True)
    deadline = time.monotonic() + TIMEOUT_S
    is_read_only = command.startswith("dig ") or " status " in command
    while not matches(expected, output := run(command, host, check=not is_read_only)):
        assert is_read_only and time.monotonic() < deadline, f"$ {command}\n{output}-- but the page shows {expected}"
        time.sleep(0.5)


def export_variable(command: str) -> None:
    """Applies an `export` command to the workstation's later commands, each of which has its own shell."""
    name = command.removeprefix("export ").partition("=")[0]
    os.environ[name] = run(f'{command}; printf %s "${name}"')


def follow(text: str, host: str | None = None) -> None:
    """Saves the files, runs the commands and publishes the records in a part of the page."""
    for language, block in re.findall(r"```(\w+)\n(.*?)```", text, re.DOTALL):
        if language == "toml":
            path, _, instruction = block.splitlines()[0].removeprefix("# ").partition(": ")
            run(f"cat >>{path}" if instruction == "add at the end" else f"cat >{path}", host, stdin=block)
        elif language == "text":
            start_parent_and_resolver(block)
        else:
            for step in re.split(r"(?m)^\$ ", block.replace("\\\n", ""))[1:]:
                command, *expected = step.splitlines()
                if command.startswith("export "):
                    export_variable(command)
                else:
                    run_printed(command, expected, host)


def create_workstation(directory: Path) -> None:
    """Creates the stand-ins, the addresses, the Git repository, and an /etc with the package's user and the resolver."""
    assert os.getpid() == 1, "run this script in its own namespaces, because it hides /etc"
    for name in "bin", "etc", "etc/ssl", "etc/steerdns":
        (directory / name).mkdir()
    (directory / "bin/steerdns").symlink_to(STEERDNS)
    for name, script in STAND_INS.items():
        (directory / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (directory / "bin" / name).chmod(0o755)
    (exec_start,) = re.findall(r"(?m)^ExecStart=/usr/bin/(.*)", (ROOT / "packaging/debian/steerdns.service").read_text())
    os.environ.clear()
    os.environ.update(PATH=f"{directory}/bin:/usr/sbin:/usr/bin:/sbin:/bin", HOME=str(directory), SCENARIO=str(directory))
    os.environ.update(EXEC_START=exec_start)
    Path(".gitconfig").write_text("[user]\nname = Ana\nemail = ana@example.com\n[ssh]\nvariant = simple\n")
    shutil.copy("/etc/ssl/openssl.cnf", "etc/ssl")
    Path("etc/passwd").write_text("steerdns:x:0:0::/var/lib/steerdns:/bin/sh\n")
    Path("etc/group").write_text("steerdns:x:0:\n")
    Path("etc/resolv.conf").write_text(f"nameserver {RESOLVER}\n")
    run("mount --bind etc /etc && ip link set lo up && echo 1 >/proc/sys/net/ipv4/ip_forward")
    for address in WORKSTATION, PARENT, RESOLVER, CDN, STAGING, *CLUSTERS["sin"], *CLUSTERS["fra"]:
        run(f"ip address add {address} dev lo")
    run("git init --quiet --bare git/dns/zones.git")
    threading.Thread(target=ThreadingHTTPServer((WORKSTATION, 8080), Receiver).serve_forever, daemon=True).start()


def start_canaries(page: str) -> list[str]:
    """Listens at the page's canaries, inside the scenario's network, and returns their addresses."""
    (endpoints,) = re.findall(r"(?m)^canaries = (.*)", page)
    ports = dict(endpoint.split(":") for endpoint in json.loads(endpoints))
    for address, port in ports.items():
        run(f"ip address add {address} dev lo")
        threading.Thread(target=socketserver.TCPServer((address, int(port)), Canary).serve_forever, daemon=True).start()
    return list(ports)


def start_nginx(name: str, server: str, *prefix: str) -> subprocess.Popen[bytes]:
    """Starts nginx as a single process with one `server` block."""
    paths = "".join(f"{kind}_temp_path {name}.tmp; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = f"daemon off; master_process off; user steerdns; pid {name}.pid; error_log stderr; events {{}}"
    Path(f"{name}.conf").write_text(f"{main} http {{ access_log off; {paths} server {{ {server} }} }}")
    return subprocess.Popen([*prefix, "nginx", "-e", "stderr", "-p", Path.cwd(), "-c", f"{name}.conf"])


def install_nameserver(host: str, address: str) -> None:
    """Creates a machine in the state in which the package leaves it: serving the example."""
    shutil.copytree(ROOT / "packaging/etc", f"{host}/etc")
    Path(host, "lib/steerdns").mkdir(0o700, parents=True)
    script = f"mount --bind {host}/etc /etc/steerdns && mount --bind {host}/lib /var/lib && echo && exec sleep infinity"
    holder = subprocess.Popen(["unshare", "--net", "--mount", "sh", "-c", script], stdout=subprocess.PIPE)
    assert holder.stdout and holder.stdout.readline()
    Path(host, "pid").write_text(str(holder.pid))
    run(f"ip link add name {host} type veth peer name eth0 netns {holder.pid}")
    run(f"ip address add {WORKSTATION} peer {address} dev {host} && ip link set {host} up")
    run(f"ip address add {address} peer {WORKSTATION} dev eth0 && ip link set eth0 up && ip link set lo up", host)
    run(f"ip route add default via {WORKSTATION} && systemctl restart steerdns", host)
    # Without TLS, steerdns sends tokens only to loopback addresses.
    relay = f"listen 127.0.0.1:8080; location / {{ proxy_pass http://{WORKSTATION}:8080; }}"
    start_nginx(host, relay, "nsenter", "--net", "--target", str(holder.pid))
    wait_until("the example has been saved", Path(host, "lib/steerdns/last-good.tar").exists)


def start_cluster(name: str) -> subprocess.Popen[bytes]:
    """Starts one nginx process for all nodes of a cluster."""
    listen = "".join(f"listen {address}:80; " for address in CLUSTERS[name])
    return start_nginx(name, f"{listen} location = /healthz {{ return 200; }}")


def start_parent_and_resolver(delegation: str) -> None:
    """Serves a root zone that has the page's delegation, and starts a resolver that uses it."""
    hosts = f"parent. A {PARENT}\nplay.cdn.example.net. A {CDN}"
    Path("root.zone").write_text(f"$TTL 1h\n. SOA parent. host. 1 1h 15m 2w 5m\n. NS parent.\n{hosts}\n{delegation}")
    Path("knot.conf").write_text(KNOT_CONFIG.format(parent=PARENT, directory=Path.cwd()))
    Path("unbound.conf").write_text(UNBOUND_CONFIG.format(parent=PARENT, resolver=RESOLVER, directory=Path.cwd()))
    subprocess.Popen(["knotd", "--config", "knot.conf"])
    wait_until("the parent answers", lambda: "host." in run(f"dig @{PARENT} +short . SOA", check=False))
    subprocess.Popen(["unbound", "-d", "-c", "unbound.conf"])


def resolve_in_europe() -> set[str]:
    """Returns the addresses that the resolver has for a client in Europe."""
    return set(run("dig +short play.live.example.com +subnet=91.198.174.0/24").split())


def paged_outages() -> list[str]:
    """Returns the deduplication keys of the pages since the test alert, which is the first."""
    return [key for action, key in pages if action == "trigger"][1:]


def find_command(page: str, text: str) -> str:
    """Returns the page's only command that contains `text`."""
    (command,) = (line[2:] for line in page.splitlines() if line.startswith("$ ") and text in line)
    return command


def join_with_closed_fleet_port(page: str, joining: str) -> None:
    """Follows the part of the page that joins the fleet while the router blocks the fleet port, and then opens the port."""
    rule = "ipproto 6 dport 7946 prohibit"
    run(f"ip rule add {rule}")
    follow(joining)
    missing = [f"…{NAMESERVERS[host]}:7946…never seen…" for host in ("ns2", "ns3")]
    run_printed(find_command(page, "status --fleet"), [*missing, "…"], None)
    run(f"ip rule delete {rule}")


def assert_delegation_fails(page: str, *expected: str) -> None:
    """Expects the page's delegation check to fail, and to print these lines."""
    run_printed(find_command(page, "--delegation") + " || echo exit $?", [*expected, "exit 1", "…"], None)


def publish_wrong_glue(page: str) -> None:
    """Replaces the glue of ns3 with the address of a node."""
    right, wrong = NAMESERVERS["ns3"], min(CLUSTERS["sin"])
    run(f"sed -i 's/{right}/{wrong}/; s/host. 1 /host. 2 /' root.zone && knotc --config knot.conf --blocking zone-reload")
    assert_delegation_fails(page, f"…lacks `ns3.live.example.com. A {right}`…", f"…has `ns3.live.example.com. A {wrong}`…")


def listen_on_wrong_address(page: str) -> None:
    """Restarts ns1 with an address that its machine does not have."""
    own = NAMESERVERS["ns1"]
    run(f"sed -i 's/{own}:53/192.0.2.35:53/' /etc/steerdns/steerdns.toml && systemctl restart steerdns", "ns1")
    run_printed(find_command(page, "status --check"), [f"STEERDNS CRITICAL…private address {own}…", "…"], None)
    assert_delegation_fails(page, f"…nameserver {own} failed…")


def verify_second_platform(page: str) -> None:
    """Adds roles, a CDN and a staging name, and repeats the page's checks."""
    start_nginx("others", f"listen {CDN}:80; listen {STAGING}:80; location = /healthz {{ return 200; }}")
    clusters, services = Path("dns/zones/clusters.toml"), Path("dns/zones/live.example.com.toml")
    clusters.write_text(re.sub(r"(?m)^place = ", 'roles = ["edge", "ingest"]\nplace = ', clusters.read_text()) + ADDED_CLUSTERS)
    play = '[service.play]\nrole = "edge"\nclusters = ["sin", "fra", "cdn"]'
    services.write_text(services.read_text().replace("[service.play]", play) + ADDED_SERVICES)

    run("steerdns check --strict --config dns/steerdns.toml")
    run("git -C dns commit --quiet --all --message Grow && git -C dns push --quiet origin HEAD:main")
    run("steerdns reload")

    run_printed("steerdns status --format text", ["  sin-edge … load …%…", "  fra-edge … load …%…", "…"], None)
    wait_until("all probes pass", lambda: {node["verdict"] for node in json.loads(run("steerdns nodes --all --format json", "ns1"))} == {"up"})
    run_printed(find_command(page, "status --check"), ["STEERDNS OK…", "…"], None)
    run_printed(find_command(page, "drill --real"), ["passed", "…"], None)


def main(directory: Path) -> None:
    """Runs the scenario with its files in `directory`."""
    page = (ROOT / "docs/production.md").read_text()
    for old, new in REPLACEMENTS.items():
        assert old in page, old
        page = page.replace(old, new)
    _, install, zones, first, *rest = page.split("\n## ")
    assert "```console" not in install
    secrets, first = first.split("On `ns1`, create")
    create_workstation(directory)
    canaries = start_canaries(first)
    nodes = {name: start_cluster(name) for name in CLUSTERS}
    subprocess.Popen(["prometheus-node-exporter", "--log.level=error"])
    for host, address in NAMESERVERS.items():
        install_nameserver(host, address)

    follow(zones + secrets)
    follow(first, "ns1")
    repeated = first[: first.index("```console\n$ sudo steerdns fleet init")]
    for host in "ns2", "ns3":
        follow(repeated.replace('"ns1"', f'"{host}"').replace(f'"{NAMESERVERS["ns1"]}:53"', f'"{NAMESERVERS[host]}:53"'), host)
    joining, remainder = "".join(rest).split("Verify the fleet")
    join_with_closed_fleet_port(page, joining)
    follow(remainder)
    for address in NAMESERVERS.values():
        assert run(f"dig @{address} +short www.live.example.com CNAME") == "play.live.example.com.\n", address
    assert canary_probes == {(address, canary) for address in NAMESERVERS.values() for canary in canaries}, canary_probes
    run("steerdns restore --check ns1.tar")
    wait_until("the drill pages", lambda: bool(paged_outages()))
    assert set(chat_paths) == {"/services/WEBHOOK-SECRET"}, chat_paths

    assert resolve_in_europe() == CLUSTERS["fra"]
    killed_at = time.monotonic()
    nodes["fra"].kill()
    wait_until("the resolver fails over", lambda: resolve_in_europe() == CLUSTERS["sin"])
    print(f"the resolver failed over after {time.monotonic() - killed_at:.1f} s", flush=True)
    wait_until("the outage pages", lambda: len(paged_outages()) > 1)
    time.sleep(QUIET_S)
    outages = paged_outages()
    assert len(outages) == 2 and "ClusterDown/sin" in outages[0] and "ClusterDown/fra" in outages[1], pages

    start_cluster("fra")
    verify_second_platform(page)
    listen_on_wrong_address(page)
    publish_wrong_glue(page)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        os.chdir(temporary)
        try:
            main(Path(temporary))
        except BaseException:
            for log in sorted(Path().glob("ns?/log")):
                print(f"-- {log}\n{log.read_text()}")
            raise
