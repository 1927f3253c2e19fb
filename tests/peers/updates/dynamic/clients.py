"""Unmodified clients produce the same zone in steerdns as in BIND, and the manual's Terraform example works.

`clients.py nsupdate | octodns PROGRAM | terraform PREFIX | terraform_example PREFIX | acme`
"""
import json
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from fixture import (
    GERMANY,
    SECRET,
    SINGAPORE,
    ZONE,
    Ingress,
    Server,
    Steerdns,
    assert_equal,
    free_port,
    run,
    start_both,
    supervise,
    temp_dir,
    wait_until,
)

SIN, FRA = "127.0.0.11", "127.0.0.21"


def assert_same_zone(both: tuple[Server, Server], key: str, step: Callable[[Server], None], count: int) -> None:
    """Runs a step against both servers, which must end up with the same `count` records in addition to SOA and NS."""
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(step, both))
    assert_equal(both[0].records(key), both[1].records(key), "the zone")
    assert_equal(len(both[0].records(key)) - 1, count, "the number of records")


# The lines of each UPDATE, its expected error RCODE (empty for success), and the record count afterward.
UPDATES = [
    ([f"prereq nxdomain app.{ZONE}", f"update add app.{ZONE} 60 A {SIN}", f"update add app.{ZONE} 60 AAAA ::1",
      f'update add app.{ZONE} 300 TXT "two words" "and; more"', f"update add {ZONE} 300 MX 10 app.{ZONE}",
      f"update add _sip._tcp.{ZONE} 60 SRV 1 1 443 app.{ZONE}", f'update add {ZONE} 60 CAA 0 issue "ca.example.net"',
      f"update add app.{ZONE} 60 HTTPS 1 . alpn=h2", f"update add www.{ZONE} 60 CNAME app.{ZONE}"], "", 8),
    ([f"prereq nxdomain app.{ZONE}", f"update delete app.{ZONE}"], "YXDOMAIN", 8),
    ([f"prereq yxrrset app.{ZONE} A {FRA}", f"update delete app.{ZONE}"], "NXRRSET", 8),
    ([f"prereq yxrrset app.{ZONE} A {SIN}", f"update add app.{ZONE} 120 A {FRA}", f"update add www.{ZONE} 60 A {SIN}"], "", 9),
    # `nsupdate` switches to TCP for this update; `knsupdate` does not.
    ([f'update add large.{ZONE} 60 TXT "{number:0200}"' for number in range(12)], "", 21),
    ([f"update delete app.{ZONE} A {SIN}", f"update delete large.{ZONE} TXT", f"update delete {ZONE}"], "", 6),
    ([f"update delete {name}.{ZONE}" for name in ("app", "www", "_sip._tcp")], "", 0),
]


def nsupdate() -> None:
    def send(program: str, key: str, lines: list[str], rcode: str, server: Server) -> None:
        # `nsupdate` finds the zone by a signed query for the SOA.
        zone = [f"zone {ZONE}"] if program == "knsupdate" else []
        stdin = "\n".join([f"server {server.address} {server.port}", *zone, *lines, "send\n"])
        result = subprocess.run([program, "-y", f"hmac-sha256:{key}:{SECRET}"], input=stdin, capture_output=True, text=True, check=False)
        output = result.stdout + result.stderr
        assert rcode in output and (result.returncode != 0) == bool(rcode), f"{program} at {server}: {lines}: {output}"

    with start_both() as both:
        for program, key in ("nsupdate", "ci"), ("knsupdate", "ci"), ("nsupdate", "sin"), ("knsupdate", "sin"):
            for lines, rcode, count in UPDATES:
                assert_same_zone(both, key, partial(send, program, key, lines, rcode), count)


def octodns(program: str) -> None:
    def sync(records: object, server: Server) -> None:
        directory = server.directory / "octodns"
        directory.mkdir(exist_ok=True)
        # JSON is YAML.
        (directory / f"{ZONE}yaml").write_text(json.dumps(records))
        target = {"class": "octodns_bind.Rfc2136Provider", "host": server.address, "port": server.port, "timeout": 60,
                  "key_name": "ci", "key_secret": SECRET, "key_algorithm": "hmac-sha256"}
        source = {"class": "octodns.provider.yaml.YamlProvider", "directory": str(directory), "enforce_order": False}
        config = directory / "config.json"
        config.write_text(json.dumps({"providers": {"files": source, "dns": target},
                                      "zones": {ZONE: {"sources": ["files"], "targets": ["dns"]}}}))
        argv = [program, "--config-file", str(config), "--log-stream-stdout"]
        assert "No changes were planned" not in run(*argv, "--doit", "--force")
        assert "No changes were planned" in run(*argv), f"octoDNS still plans changes at {server} after a sync"

    apex = [{"type": "NS", "ttl": 3600, "values": ["ns1.example.com."]}]
    first = {"": [*apex, {"type": "MX", "values": [{"preference": 10, "exchange": "mail.example.net."}]}],
             "app": [{"type": "A", "ttl": 60, "values": [SIN, FRA]}, {"type": "AAAA", "value": "::1"}],
             "*.apps": {"type": "CNAME", "value": f"app.{ZONE}"}, "dkim": {"type": "TXT", "value": "v=DKIM1\\; p=" + "A" * 400}}
    second = {"": apex, "app": {"type": "A", "ttl": 300, "values": [SIN, FRA]}, "*.apps": {"type": "A", "value": SIN}}
    with start_both() as both:
        for records, count in (first, 6), (second, 3):
            assert_same_zone(both, "ci", partial(sync, records), count)


class Terraform:
    """Runs OpenTofu with the `dns` provider from a conda prefix, with separate state for each server and key."""

    def __init__(self, prefix: str, key: str, resources: dict[str, dict[str, dict[str, object]]]) -> None:
        self.prefix, self.key, self.resources = Path(prefix), key, resources

    def tofu(self, server: Server, *argv: str) -> None:
        directory = server.directory / f"terraform-{self.key}"
        is_new = not directory.exists()
        directory.mkdir(exist_ok=True)
        access = {"server": server.address, "port": server.port, "transport": "tcp", "timeout": "60s", "key_name": f"{self.key}.",
                  "key_algorithm": "hmac-sha256", "key_secret": SECRET}
        resources = {kind: {name: {"zone": ZONE, "name": name, **values} for name, values in named.items()}
                     for kind, named in self.resources.items()}
        (directory / "main.tf.json").write_text(json.dumps({
            "terraform": {"required_providers": {"dns": {"source": "registry.terraform.io/hashicorp/dns"}}},
            "provider": {"dns": {"update": [access]}}, "resource": resources}))
        for command in [("init", f"-plugin-dir={self.prefix / 'plugins'}")] * is_new + [argv]:
            run(self.prefix / "bin/tofu", f"-chdir={directory}", *command, "-no-color", "-input=false")

    def apply(self, server: Server) -> None:
        self.tofu(server, "apply", "-auto-approve")
        self.assert_empty_plan(server)

    def assert_empty_plan(self, server: Server) -> None:
        self.tofu(server, "plan", "-detailed-exitcode")

    def destroy(self, server: Server) -> None:
        self.tofu(server, "destroy", "-auto-approve")


def terraform(prefix: str) -> None:
    def sin_config(ttl: int, *addresses: str) -> Terraform:
        return Terraform(prefix, "sin", {
            "dns_a_record_set": {"app": {"addresses": addresses, "ttl": ttl}},
            "dns_aaaa_record_set": {"six": {"addresses": ["::1"], "ttl": ttl}},
            "dns_cname_record": {"www": {"cname": f"app.{ZONE}", "ttl": ttl}},
            "dns_txt_record_set": {"app": {"txt": ["one", "two words"], "ttl": ttl}},
            "dns_mx_record_set": {"mail": {"mx": [{"preference": 10, "exchange": "mail.example.net."}], "ttl": ttl}}})

    probe_port = free_port()
    _ingress = Ingress(SIN, probe_port), Ingress(FRA, probe_port)
    with start_both(probe_port) as both:
        steerdns, sin = both[0], sin_config(172_800, SIN)
        assert_same_zone(both, "sin", sin_config(300, SIN, "127.0.0.12").apply, 7)
        assert_same_zone(both, "sin", sin.apply, 6)
        fra = Terraform(prefix, "fra", {"dns_a_record_set": {"app": {"addresses": [FRA], "ttl": 30}}})
        fra.apply(steerdns)
        sin.assert_empty_plan(steerdns)
        wait_until(lambda: assert_equal([steerdns.query_rdata("app", "A", viewer=viewer) for viewer in (SINGAPORE, GERMANY)],
                                        [{SIN}, {FRA}], "steered answers"))
        assert_same_zone(both, "sin", sin.destroy, 0)
        assert_equal(steerdns.query_rdata("app", "A", viewer=SINGAPORE), {FRA}, "the answer after sin deleted its records")


def terraform_example(prefix: str) -> None:
    """Runs the example in packaging/terraform, with only the server's address and the key's name replaced."""
    example = (Path(__file__).parents[4] / "packaging/terraform/main.tf").read_text()
    with temp_dir() as directory:
        server = Steerdns(directory / "steerdns")
        for documented, actual in ('"192.0.2.53"', f'"{server.address}"'), ("= 53\n", f"= {server.port}\n"), ('"ci.example.com."', '"ci."'):
            assert_equal(example.count(documented), 1, f"{documented} in the example")
            example = example.replace(documented, actual)
        (directory / "main.tf").write_text(example)
        # OpenTofu looks for `hashicorp/dns` under the name of its own registry.
        shutil.copytree(Path(prefix) / "plugins/registry.terraform.io", directory / "plugins/registry.opentofu.org")

        def tofu(*argv: str) -> None:
            run(Path(prefix) / "bin/tofu", f"-chdir={directory}", *argv, "-no-color", "-input=false",
                extra_env={"TF_VAR_tsig_secret": SECRET})

        with supervise(server):
            server.start()
            tofu("init", f"-plugin-dir={directory / 'plugins'}")
            server.wait_until_ready()
            tofu("apply", "-auto-approve")
            assert_equal(server.query_rdata("db", "A"), {"192.0.2.10"}, "the record of the example")
            tofu("plan", "-detailed-exitcode")
            tofu("destroy", "-auto-approve")
            assert_equal(server.query_rdata("db", "A"), set(), "the record after `destroy`")


def acme() -> None:
    def issue_certificates(server: Server) -> None:
        """Obtains certificates for a name and its wildcard from Pebble, which queries this server."""
        ca, dns_server = Server(server.directory / "pebble"), f"{server.address}:{server.port}"
        home, trusted = ca.directory, str(ca.directory / "ca.pem")
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=pebble",
            "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", home / "ca.key", "-out", trusted)
        (home / "conf").write_text(json.dumps({"pebble": {
            "listenAddress": f"127.0.0.1:{ca.port}", "managementListenAddress": f"127.0.0.1:{free_port()}",
            "certificate": "ca.pem", "privateKey": "ca.key"}}))
        (home / "dns.ini").write_text("".join(f"dns_rfc2136_{name} = {value}\n" for name, value in {
            "server": server.address, "port": server.port, "name": "ci", "secret": SECRET, "algorithm": "HMAC-SHA256"}.items()))
        ca.argv = ["pebble", "-config", "conf", "-dnsserver", dns_server]
        name = f"app.{ZONE}".rstrip(".")
        order = ["--server", f"https://127.0.0.1:{ca.port}/dir", "-d", name, "-d", f"*.{name}"]
        with supervise(ca):
            ca.start({"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0", "PEBBLE_WFE_NONCEREJECT": "0"})
            wait_until(lambda: socket.create_connection((ca.address, ca.port)).close())
            run("/usr/bin/certbot", "certonly", *order, "--non-interactive", "--agree-tos", "--register-unsafely-without-email",
                "--dns-rfc2136", "--dns-rfc2136-propagation-seconds", "0", "--dns-rfc2136-credentials", home / "dns.ini",
                "--config-dir", home, "--work-dir", home, "--logs-dir", home,
                extra_env={"REQUESTS_CA_BUNDLE": trusted, "no_proxy": "127.0.0.1"})
            run("lego", *order, "--accept-tos", "--email", "ops@example.com", "--path", home, "--dns", "rfc2136", "--dns.disable-cp",
                "--dns.resolvers", dns_server, "run",
                extra_env={"LEGO_CA_CERTIFICATES": trusted, "no_proxy": "127.0.0.1", "RFC2136_NAMESERVER": dns_server,
                           "RFC2136_TSIG_KEY": "sin",
                           "RFC2136_TSIG_ALGORITHM": "hmac-sha256.", "RFC2136_TSIG_SECRET": SECRET, "RFC2136_POLLING_INTERVAL": "0",
                           "RFC2136_SEQUENCE_INTERVAL": "0"})
        assert (home / "live" / name / "cert.pem").exists() and (home / "certificates" / f"{name}.crt").exists()

    with start_both() as both:
        assert_same_zone(both, "ci", issue_certificates, 0)
        assert_equal(both[0].records("sin"), both[1].records("sin"), "the records after lego's cleanup")


if __name__ == "__main__":
    SCENARIOS: dict[str, Callable[..., None]] = {"nsupdate": nsupdate, "octodns": octodns, "terraform": terraform,
                                                 "terraform_example": terraform_example, "acme": acme}
    SCENARIOS[sys.argv[1]](*sys.argv[2:])
