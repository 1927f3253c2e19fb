"""Runs packaging/rtt/steerdns-rtt as an unprivileged user: `rtt_job.py STEERDNS [unittest options]`.

All hosts are directories on this machine. `ssh` is a script that passes its command to a shell, as sshd does, and `ss`
shows only the sockets of that host's server.
"""
import gzip
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[3]
PACKAGING = PROJECT / "packaging/rtt"
STEERDNS = Path(sys.argv.pop(1)).resolve()
NOBODY = 65534
IS_ROOT = os.geteuid() == 0
JOB_USER = NOBODY if IS_ROOT else None
# Only for a job that hangs.
DEADLINE_SECS = 60

# The viewers of the nth country are in (20 + n).0.0.0/8. A country in the table proves that its log was read.
COUNTRIES = ["SG", "MY", "TH", "DE", "FR"]
SERVER = 'listen = ["127.0.0.1:5300"]\n[geoip]\nbuiltin = "countries"\ngeofeeds = ["feed.csv"]\n'
FILES = {
    "feed.csv": "".join(f"{20 + index}.0.0.0/8,{country},,,\n" for index, country in enumerate(COUNTRIES)),
    "zones/live.example.com.zone": "$TTL 3600\n@ SOA ns1 hostmaster 1 7200 3600 1209600 60\n@ NS ns1\nns1 A 192.0.2.53\n",
    "zones/live.example.com.toml": '[service.play]\ncheck = "edge"\n',
    "zones/clusters.toml": '[check.edge]\nkind = "tcp"\nport = 80\n'
    '[cluster.sin]\nplace = "Singapore"\nnode.sin-1 = { addresses = ["192.0.2.11"], probe = ["127.0.0.1"] }\n'
    '[cluster.fra]\nplace = "Frankfurt"\nnode.fra-1 = { addresses = ["192.0.2.21"], probe = ["127.0.0.1"] }\n',
}
SSH = """#!/bin/sh
while [ "$1" = -o ] || [ "$1" = -l ]; do shift 2; done
host=$1
shift
if [ -e "$HOME/$host.down" ]; then echo "ssh: connect to host $host port 22: Connection refused" >&2; exit 255; fi
if [ -e "$HOME/$host.hangs" ]; then echo $$ >"$HOME/pid.new" && mv "$HOME/pid.new" "$HOME/pid"; exec sleep 100; fi
case $host in
  inner-*)
    # ssh reaches a jump host through the user's shell. By default, that host drops connections while ten are logging in.
    "$SHELL" -c true || exit 255
    touch "$HOME/login.$$"
    logins=$(ls "$HOME" | grep -c ^login)
    sleep 0.3
    rm "$HOME/login.$$"
    if [ "$logins" -gt 10 ]; then echo "Connection closed by remote host" >&2; exit 255; fi
esac
cd && HOST=$host exec sh -c "$*"
"""
SS = """#!/bin/sh
PATH=/usr/bin:/usr/sbin ss -Hlunp | grep "pid=$(cat "$HOME/${HOST:-localhost}.pid"),"
"""


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def log_views(path: Path, cluster: str, country: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    index = COUNTRIES.index(country)
    with path.open("a") as log:
        # The sizes differ, because rsync skips a file that has the same size and second as its copy.
        for network in range(10 + index):
            log.write(f"{time.time():.3f},{20 + index}.0.{network}.7,{cluster},40000\n")


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


class RttJob(unittest.TestCase):
    programs: Path

    @classmethod
    def setUpClass(cls) -> None:
        # The job's user may be unable to enter the checkout.
        os.umask(0o022)
        cls.programs = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.programs.chmod(0o755)
        shutil.copy(PACKAGING / "steerdns-rtt", cls.programs)
        shutil.copy(STEERDNS, cls.programs / "steerdns")
        write(cls.programs / "ssh", SSH)
        write(cls.programs / "ss", SS)
        for program in cls.programs.iterdir():
            program.chmod(0o755)

    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root.chmod(0o755)
        for name, text in {"steerdns.toml": SERVER, **FILES}.items():
            write(self.root / "etc" / name, text)

        self.home = self.create_job_directory("home")
        self.repository = self.create_job_directory("zones.git")
        self.tables = [self.create_job_directory(name) / "rtt.csv" for name in ("ns1", "ns2")]
        self.sin_log = self.root / "sin-1/rtt.log"
        self.fra_log = self.root / "fra-1/haproxy.log"
        log_views(self.sin_log, "sin", "SG")
        log_views(self.fra_log, "fra", "DE")
        self.settings = [
            f"node sin-1 {self.sin_log}",
            f"node rtt@fra-1 {self.fra_log}",
            f"nameserver localhost {self.tables[0]}",
            f"nameserver ns2 {self.tables[1]}",
            f"config {self.root}/etc/steerdns.toml",
            f"directory {self.home}/job",
        ]

    def create_job_directory(self, name: str) -> Path:
        directory = self.root / name
        directory.mkdir()
        if IS_ROOT:
            os.chown(directory, NOBODY, NOBODY)
        return directory

    def start(self, *command: str | Path) -> subprocess.Popen[str]:
        """Starts a command as the job's user."""
        process = subprocess.Popen(
            command,
            env={"PATH": f"{self.programs}:/usr/bin:/bin", "HOME": str(self.home), "GIT_SSH_VARIANT": "simple"},
            cwd=self.root,
            user=JOB_USER,
            group=JOB_USER,
            extra_groups=[] if IS_ROOT else None,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.addCleanup(process.__exit__, None, None, None)
        self.addCleanup(process.terminate)
        return process

    def start_job(self, *options: str) -> subprocess.Popen[str]:
        write(self.root / "rtt.conf", "\n".join(self.settings))
        return self.start("steerdns-rtt", *options, "rtt.conf")

    def finish(self, process: subprocess.Popen[str], status: int) -> str:
        output = process.communicate(timeout=DEADLINE_SECS)[0]
        self.assertEqual(process.returncode, status, output)
        return output

    def run_job(self, status: int, *options: str) -> str:
        return self.finish(self.start_job(*options), status)

    def assert_countries(self, expected: set[str]) -> None:
        for table in self.tables:
            fields = set(table.read_text().replace("\n", ",").split(","))
            self.assertEqual(fields & set(COUNTRIES), expected, table)

    def assert_errors(self, output: str, *subjects: str | Path) -> None:
        errors = [line for line in output.splitlines() if line.startswith("steerdns-rtt: ")]
        self.assertEqual(len(errors), len(subjects), output)
        for error, subject in zip(errors, subjects):
            self.assertIn(str(subject), error)

    def assert_clusters(self, *expected: set[str]) -> None:
        """Asserts which clusters each nameserver's table has."""
        self.assertEqual([set(re.findall(r",(sin|fra),", table.read_text())) for table in self.tables], list(expected))

    def wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + DEADLINE_SECS
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.02)

    def rotate(self, log: Path, directives: str) -> None:
        write(self.root / "logrotate.conf", f"{log} {{\nrotate 14\n{directives}\n}}\n")
        subprocess.run(["/usr/sbin/logrotate", "--force", "--state", self.root / "logrotate.state", self.root / "logrotate.conf"], check=True)

    def git(self, *arguments: str) -> str:
        return self.finish(self.start("git", "-C", self.repository, "-c", "user.name=Ana", "-c", "user.email=ana@example.com", *arguments), 0)

    def commit(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            write(self.repository / name, text)
        self.git("add", ".")
        self.git("commit", "--message=change")

    def use_repository(self, files: dict[str, str]) -> None:
        self.git("init", "--initial-branch=live")
        self.commit(files)

        # As on a nameserver, the server's own copy is out of reach.
        (self.root / "state").mkdir(mode=0)
        write(self.root / "etc/steerdns.toml", f'state = "{self.root}/state"\n{SERVER}[git]\nrepository = "git:{self.repository}"\n')
        self.settings += [f"repository git:{self.repository}", "branch live"]

    def start_nameserver(self, host: str, address: str) -> subprocess.Popen[str]:
        """Starts a server that applies a new commit only when it is reloaded."""
        git = f'[git]\nrepository = "{self.repository}"\nbranch = "live"\ninterval = "1h"\n'
        write(self.root / f"{host}.toml", f'state = "{self.home}/{host}"\n{SERVER.replace("127.0.0.1:5300", address)}{git}')
        server = self.start("steerdns", "serve", "--config", f"{host}.toml")
        write(self.home / f"{host}.pid", str(server.pid))

        def is_serving() -> bool:
            status = self.start("steerdns", "status", "--config", f"{host}.toml")
            return self.git("rev-parse", "--short", "HEAD").strip() in status.communicate(timeout=DEADLINE_SECS)[0]

        self.wait_until(is_serving)
        # The server fetches once after its start. A reload waits for that, so the fetch cannot bring a later commit.
        self.control(host, "reload")
        return server

    def control(self, host: str, *arguments: str) -> None:
        self.finish(self.start("steerdns", *arguments, "--config", f"{host}.toml"), 0)

    def test_rotated_logs_count_and_an_unreadable_log_fails_only_its_node(self) -> None:
        log_views(self.sin_log.with_name("access.log"), "sin", "TH")
        self.assertEqual(self.run_job(0), "")
        self.assert_countries({"SG", "DE"})
        self.assertEqual([table.stat().st_mode & 0o777 for table in self.tables], [0o644, 0o644])
        self.assertEqual((self.home / "job/work").stat().st_mode & 0o077, 0, "the logs contain client addresses")

        self.rotate(self.sin_log, "compress\ncreate 0644")
        self.rotate(self.fra_log, "create 0200")
        log_views(self.sin_log, "sin", "MY")
        log_views(self.fra_log, "fra", "FR")
        old_table = self.tables[1].read_text()
        with self.tables[1].open() as reader:
            output = self.run_job(1)
            self.assertEqual(reader.read(), old_table, "the table was not replaced atomically")
        self.assert_errors(output, f"fra-1:{self.fra_log}")
        self.assertIn("Permission denied", output)
        self.assert_countries({"SG", "MY", "DE"})

        self.fra_log.chmod(0o644)
        self.sin_log.with_name("rtt.log.1.gz").unlink()
        self.assertIn("generated", self.run_job(0, "--verbose"))
        self.assert_countries({"MY", "DE", "FR"})

        self.assertIn("expectation", self.run_job(0, "--empty"))
        self.assertEqual([table.read_text() for table in self.tables], ["# intentionally empty\nfrom,cluster,ms\n"] * 2)

    def test_failing_hosts_are_named_and_a_removed_node_loses_its_copies(self) -> None:
        self.run_job(0)
        log_views(self.sin_log, "sin", "MY")
        for host in "fra-1", "ns3":
            write(self.home / f"{host}.down", "")
        self.settings[:0] = [f"node sin-2 {self.root}/sin-1/typo.log", "nameserver ns3", f"nameserver ns4 {self.root}/missing/rtt.csv"]
        output = self.run_job(1)
        self.assert_errors(output, "sin-2:", "fra-1:", "ns3:/var/lib/steerdns-rtt/rtt.csv", "ns4:")
        self.assertEqual(output.splitlines()[-1], "failed: sin-2 rtt@fra-1 ns3 ns4")
        self.assert_countries({"SG", "MY", "DE"})

        self.settings = [line for line in self.settings if "fra-1" not in line]
        self.assertIn("\nwarning: ", self.run_job(1))
        self.assert_countries({"SG", "MY"})
        self.assertEqual(list(self.home.rglob("haproxy.log")), [])

    def test_unreadable_archives_are_skipped_and_named(self) -> None:
        self.sin_log.with_name("rtt.log.2.xz").write_bytes(b"\xfd7zXZ\0")
        self.fra_log.with_name("haproxy.log.1.gz.1.gz").write_bytes(gzip.compress(gzip.compress(self.fra_log.read_bytes())))
        output = self.run_job(0)
        self.assertRegex(output, f"warning: .*`sin-1:{re.escape(str(self.sin_log))}.2.xz`.*gzip")
        self.assertRegex(output, r"warning: .*fra-1.*haproxy\.log\.1\.gz\.1\.gz")
        self.assert_countries({"SG", "DE"})

    def test_hanging_hosts_time_out_and_do_not_starve_later_ones(self) -> None:
        log_views(self.root / "local/rtt.log", "sin", "MY")
        hanging = [f"hkg-{number}" for number in range(24)]
        for host in *hanging, "ns3":
            write(self.home / f"{host}.hangs", "")
        self.settings[:0] = [f"node {host} /rtt.log" for host in hanging]
        self.settings += ["nameserver ns3", "timeout 3s", f"node localhost {self.root}/local/rtt.log"]

        timeouts = [f"{host}:/rtt.log: timed out" for host in hanging]
        self.assert_errors(self.run_job(1), *timeouts, "ns3:/var/lib/steerdns-rtt/rtt.csv: timed out")
        self.assert_countries({"SG", "MY", "DE"})

    def test_hosts_behind_a_jump_host_are_reached_in_the_environment_of_sudo(self) -> None:
        self.settings += [f"node inner-{number} {self.sin_log}" for number in range(24)]
        self.tables.append(self.tables[1].with_name("inner.csv"))
        write(self.root / "rtt.conf", "\n".join([*self.settings, f"nameserver inner-ns3 {self.tables[2]}"]))

        sudo = ["env", "SHELL=/usr/sbin/nologin", "PATH=/usr/bin:/bin", f"RSYNC_RSH={self.programs}/ssh"]
        self.assertEqual(self.finish(self.start(*sudo, self.programs / "steerdns-rtt", "rtt.conf"), 0), "")
        self.assert_countries({"SG", "DE"})

    def test_runs_do_not_overlap_and_a_stopped_run_leaves_nothing_running(self) -> None:
        write(self.home / "fra-1.hangs", "")
        first = self.start_job()
        self.wait_until((self.home / "pid").exists)
        self.assert_errors(self.run_job(1), "another run")

        first.terminate()
        self.finish(first, -signal.SIGTERM)
        ssh = int((self.home / "pid").read_text())
        self.wait_until(lambda: not is_running(ssh))
        self.assertFalse(any(table.exists() for table in self.tables))
        self.run_job(0, "--empty")

    def test_paths_stay_text_in_a_file_from_windows(self) -> None:
        name = "-a b;touch x&$(touch y)`touch z`'\"%é#"
        log = self.root / name / f"{name}.log"
        log_views(log, "sin", "MY")
        self.tables.append(self.tables[1].with_name(name))
        self.settings += ["", f"\tnode  [::1]\t{log}  # a comment", f"nameserver ns3 {self.tables[2]}"]
        self.settings = [f"{line}\r" for line in ["\ufeff# Notepad", *self.settings]]
        self.assertRegex(self.run_job(0), r"\Awarning: rtt\.conf:10: .* comment .*\n\Z")
        self.assert_countries({"SG", "MY", "DE"})
        self.assertEqual(list(self.root.rglob("[xyz]")), [])

    def test_symbolic_links_are_not_followed(self) -> None:
        dated = self.sin_log.rename(self.sin_log.with_name("rtt.log-20270104"))
        self.sin_log.symlink_to(dated)
        log_views(self.root / "elsewhere.log", "fra", "FR")
        self.fra_log.with_name("haproxy.log.1").symlink_to(self.root / "elsewhere.log")
        self.assert_errors(self.run_job(1), "haproxy.log.1")
        self.assert_countries({"SG", "DE"})

    def test_every_invalid_line_is_reported_before_anything_runs(self) -> None:
        invalid = [
            "node -oProxyCommand=x /rtt.log",
            "node a;b /rtt.log",
            "node sin-1: /rtt.log",
            "node sin-2",
            "node sin-2 rtt.log",
            'node sin-2 "/rtt.log"',
            "node sin-2 /var/log/",
            "node sin-2 /rtt.log*",
            "nameserver ns1 ns2",
            "nameserver",
            "nodes sin-1",
            "timeout 0s",
            "timeout 2m",
            "option unit=ms",
            "directory job",
            "branch",
            self.settings[0],
        ]
        first = len(self.settings) + 1
        self.settings += invalid
        self.assert_errors(self.run_job(2), *(f"rtt.conf:{first + index}: " for index in range(len(invalid))))
        self.assertEqual(list(self.home.iterdir()), [])

        self.settings = self.settings[:2]
        self.assert_errors(self.run_job(2), "no nameserver")
        self.assert_errors(self.finish(self.start("steerdns-rtt", "missing.conf"), 2), "missing.conf")

    def test_example_is_valid_with_all_of_its_settings(self) -> None:
        lines = [line.removeprefix("#") for line in (PACKAGING / "rtt.conf").read_text().splitlines() if not line.startswith("# ")]
        # The job stops at a directory that is not its own.
        self.settings = [*lines, "directory /"]
        self.assert_errors(self.run_job(1), "belongs to another user")

    def test_failed_learn_keeps_the_tables(self) -> None:
        self.settings += ["option --recent=1h"]
        self.run_job(0)
        log_views(self.sin_log, "sin", "MY")
        self.settings += ["option --unit=miles"]
        output = self.run_job(1)
        self.assert_errors(output, "cannot generate")
        self.assertIn("miles", output)
        self.assert_countries({"SG", "DE"})

    def test_job_follows_the_branch_until_a_nameserver_reports_its_commit(self) -> None:
        self.use_repository(FILES | {"feed.csv": FILES["feed.csv"].replace("DE", "FR")})
        self.assertIn("warning: ns2 reports no active commit", self.run_job(0))
        self.assert_countries({"SG", "FR"})

        self.commit(FILES)
        self.run_job(0)
        self.assert_countries({"SG", "DE"})

        self.commit({"zones/clusters.toml": "[cluster"})
        log_views(self.sin_log, "sin", "MY")
        self.assert_errors(self.run_job(1), "newest commit")
        self.assert_countries({"SG", "MY", "DE"})

        write(self.home / "git.down", "")
        log_views(self.sin_log, "sin", "TH")
        self.assert_errors(self.run_job(1), "cannot clone")
        self.assert_countries({"SG", "MY", "TH", "DE"})

    def test_only_the_active_commit_shapes_the_table_of_each_nameserver(self) -> None:
        both = {"sin", "fra"}
        self.use_repository(FILES)
        first = self.start_nameserver("localhost", "127.0.0.1:0")
        second = self.start_nameserver("ns2", "0.0.0.0:0")

        self.commit({"zones/clusters.toml": FILES["zones/clusters.toml"].partition("[cluster.fra]")[0]})
        self.assertEqual(self.run_job(0), "")
        self.assert_clusters(both, both)

        self.control("localhost", "reload", "--accept-losses")
        self.run_job(0)
        self.assert_clusters({"sin"}, both)

        self.control("ns2", "reload", "--accept-losses")
        self.run_job(0)
        self.assert_clusters({"sin"}, {"sin"})

        # A rollback needs no repository.
        write(self.home / "git.down", "")
        self.control("ns2", "rollback", "--reason=a bad merge")
        self.assert_errors(self.run_job(1), "cannot clone")
        self.assert_clusters({"sin"}, both)
        (self.home / "git.down").unlink()

        first.terminate()
        first.wait()
        self.assertIn("warning: localhost reports no active commit", self.run_job(0))
        self.assert_clusters(both, both)

        second.terminate()
        second.wait()
        log_views(self.sin_log, "sin", "MY")
        self.assert_errors(self.run_job(1), "no active commit is known")
        self.assert_clusters(both, both)
        self.assert_countries({"SG", "MY", "DE"})

    def test_active_commit_that_only_the_nameservers_can_load_stops_no_table(self) -> None:
        self.use_repository(FILES)
        self.start_nameserver("localhost", "127.0.0.1:0")
        self.run_job(0)

        prefixes = self.root / "prefixes.txt"
        write(prefixes, "18.1.0.0/16\n")
        rule = f"\n[[policy.office.rule]]\nfrom.prefix_file = '{prefixes}'\nprefer = ['sin']\n"
        self.commit({"zones/clusters.toml": FILES["zones/clusters.toml"] + rule})
        self.control("localhost", "reload")
        prefixes.unlink()

        log_views(self.sin_log, "sin", "MY")
        self.assert_errors(self.run_job(1), "from the active commit")
        self.assert_countries({"SG", "MY", "DE"})

    def test_commit_from_another_repository_is_ignored(self) -> None:
        self.use_repository(FILES)
        self.start_nameserver("ns2", "127.0.0.1:0")
        self.git("clone", "--quiet", "--bare", ".", str(self.home / "other.git"))
        self.commit({"feed.csv": FILES["feed.csv"].replace("DE", "FR")})
        self.control("ns2", "reload")

        self.settings += [f"repository git:{self.home}/other.git"]
        self.assertIn("warning: cannot get the commit", self.run_job(0))
        self.assert_countries({"SG", "DE"})

    def test_backup_commands_of_the_manual_restore_the_delivered_table(self) -> None:
        unshare = ["unshare", "--map-root-user", "--mount"]
        if subprocess.run([*unshare, "true"], check=False).returncode != 0:
            self.skipTest("cannot create a mount namespace")

        manual = (PROJECT / "docs/upgrades.md").read_text()
        [nightly] = re.findall(r"(?s)# /etc/cron.daily/steerdns-backup\n(.*?)```", manual)
        [restore] = set(re.findall(r"sudo (steerdns restore .*) \S+\.tar\n", manual))
        [table] = re.findall(r'rtt = "(/.*)"', (PROJECT / "docs/geoip.md").read_text())
        write(self.root / "etc/zones/live.example.com.toml", FILES["zones/live.example.com.toml"] + f'rtt = "{table}"\n')
        write(self.root / "rtt.conf", f"node localhost {self.sin_log}\nnameserver localhost\nconfig {self.root}/etc/steerdns.toml\n")

        script = f"""
            mount -t tmpfs none /var/lib
            mount -t tmpfs none /var/backups
            steerdns-rtt ../rtt.conf
            {nightly}
            mount -t tmpfs none /var/lib
            {restore} /var/backups/steerdns-*.tar
            cat {table}
        """
        environment = {"PATH": f"{self.programs}:/usr/bin:/bin"}
        output = subprocess.check_output([*unshare, "sh", "-ec", script], cwd=self.root / "etc", env=environment, text=True)
        self.assertIn(",SG", output)


if __name__ == "__main__":
    unittest.main()
