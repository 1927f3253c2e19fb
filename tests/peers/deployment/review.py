"""Runs the packaging/ci workflows as GitHub and GitLab would, against mock APIs: `review.py STEERDNS [unittest options]`.

The jobs' scripts, variables and conditions come from the workflow files. Their PATH contains only what the `ci` image has: BusyBox, the
packages from its `apk add`, and the two programs that it copies.
"""
import html
import http.server
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
import urllib.parse
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import cmarkgfm
import yaml

REPO_ROOT = Path(__file__).resolve().parents[3]
STEERDNS = Path(sys.argv.pop(1)).resolve()
TOKEN, NUMBER, PROJECT, BOT_ID = "token-of-the-job", 7, 12, 99
COMMENT_MARKER = "<!-- steerdns-review -->"
LABEL = "viewers-may-move"
# The maximum length of a GitHub comment, in characters.
BODY_MAX = 65536
GIT_SETTINGS = {"GIT_CONFIG_GLOBAL": "/dev/null", "GIT_CONFIG_SYSTEM": "/dev/null"}

ZONE, SERVICES, EXPECTED = (f"zones/live.example.com.{suffix}" for suffix in ("zone", "toml", "expect.toml"))
CLUSTERS = "zones/clusters.toml"
FILES = {
    "steerdns.toml": 'listen = ["127.0.0.1:5300"]\n[geoip]\nbuiltin = "countries"\ndatabases = ["countries.mmdb"]\n',
    ZONE: "$TTL 3600\n@ SOA ns1 hostmaster 1 7200 3600 1209600 60\n@ NS ns1\nns1 A 192.0.2.53\n",
    SERVICES: '[service.play]\npolicy = "near"\ncheck = "edge"\n',
    EXPECTED: '[[expect]]\nname = "play"\nclient = { country = ["DE"] }\ngets = ["fra"]\n',
    CLUSTERS: '[check.edge]\nkind = "tcp"\nport = 80\n'
    '[cluster.sin]\nplace = [1.35, 103.82]\ncapacity = 10\nnode = { sin-1 = ["192.0.2.11"] }\n'
    '[cluster.fra]\nplace = [50.11, 8.68]\ncapacity = 90\nnode = { fra-1 = ["192.0.2.21"] }\n'
    "[policy.near]\n",
}


def rule(countries: list[str], cluster: str) -> dict[str, str]:
    """A change that sends the clients of these countries to a cluster."""
    return {CLUSTERS: f'[[policy.near.rule]]\nfrom = {{ country = {json.dumps(countries)} }}\nprefer = ["{cluster}"]\n'}


SMALL_MOVE = rule(["SG"], "fra")
LARGE_MOVE = rule(["FR", "GB", "US", "BR"], "sin")


def git(directory: Path, *args: str) -> str:
    identity = ["-c", "user.name=Ana", "-c", "user.email=ana@example.com"]
    env = {"PATH": os.environ["PATH"], **GIT_SETTINGS}
    return subprocess.run(["git", *identity, *args], cwd=directory, env=env, check=True, capture_output=True, text=True).stdout.strip()


def install_image_programs(directory: Path) -> None:
    """Fills a directory with the programs of the `ci` image."""
    stage = (REPO_ROOT / "packaging/container/Dockerfile").read_text().split(" AS ci\n")[1].split("\nFROM ")[0]
    assert not re.search(r"^(USER|ENTRYPOINT) ", stage, re.MULTILINE), "runners start a shell, as root"
    busybox = shutil.which("busybox")
    for applet in subprocess.run([busybox, "--list"], check=True, capture_output=True, text=True).stdout.split():
        (directory / applet).symlink_to(busybox)
    for package in re.findall(r"apk add --no-cache (.*)", stage)[0].split():
        if package != "ca-certificates":
            (directory / package).symlink_to(shutil.which(package))
    (directory / "steerdns").symlink_to(STEERDNS)
    script = REPO_ROOT / re.findall(r"COPY (packaging/\S+) /usr/bin/", stage)[0]
    (directory / script.name).write_text(script.read_text().replace("#!/bin/sh", f"#!{directory}/sh"))
    shutil.copymode(script, directory / script.name)


class MockApi(http.server.BaseHTTPRequestHandler):
    """Mocks the GitHub and GitLab comment APIs for one pull request. The server stores the comments in `comments`."""

    def respond(self) -> tuple[int, Any]:
        comments = self.server.comments
        url = urllib.parse.urlsplit(self.path)
        if self.headers["Authorization"] != f"Bearer {self.server.token}":
            return 401, {"message": "Bad credentials"}
        if url.path == "/api/v4/user":
            return 200, {"id": BOT_ID}
        issues, notes = "/repos/dns/zones/issues", f"/api/v4/projects/{PROJECT}/merge_requests/{NUMBER}/notes"
        is_list = url.path in (f"{issues}/{NUMBER}/comments", notes)
        if self.command == "GET" and is_list:
            query = dict(urllib.parse.parse_qsl(url.query))
            size, page = min(int(query.get("per_page", 20)), 100), int(query.get("page", 1))
            return 200, comments[(page - 1) * size : page * size]
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["body"]
        if self.headers["Content-Type"] != "application/json" or len(body) > BODY_MAX:
            return 422, {"message": "Validation Failed"}
        if self.command == "POST" and is_list:
            comments.append(comment(len(comments), body, "github-actions[bot]", BOT_ID))
            return 201, comments[-1]
        parent_path, _, number = url.path.rpartition("/")
        if (self.command, parent_path) in (("PATCH", f"{issues}/comments"), ("PUT", notes)):
            comments[int(number)]["body"] = body
            return 200, comments[int(number)]
        return 404, {"message": "Not Found"}

    def do_GET(self) -> None:
        status, value = self.respond()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    do_POST = do_PUT = do_PATCH = do_GET

    def log_message(self, *_: object) -> None:
        pass


def comment(number: int, body: str, login: str, author: int) -> dict[str, Any]:
    return {"id": number, "body": body, "user": {"login": login}, "author": {"id": author}}


@dataclass
class PullRequest:
    """A pull request, and how its job checks out the files."""

    # Text that the change appends to each file.
    change: dict[str, str]
    labels: list[str] = field(default_factory=list)
    is_fork: bool = False
    # The clone depth. Defaults to the workflow's setting.
    depth: int | None = None
    can_fetch: bool = True


@dataclass
class WorkflowRun:
    """The result of a workflow run."""

    passed: bool = True
    log: str = ""
    # The report shown in addition to the comment: GitHub's job summary or GitLab's artifact.
    report: str = ""


class GitHostTests:
    """Test cases shared by GitHub and GitLab. Each subclass emulates its host's CI runner."""

    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.origin, self.bin = self.home / "origin", self.home / "bin"
        (self.origin / "zones").mkdir(parents=True)
        self.bin.mkdir()
        install_image_programs(self.bin)
        shutil.copy(os.environ["COUNTRIES"], self.origin / "countries.mmdb")
        git(self.origin, "init", "--initial-branch=main")
        self.commit(FILES)
        self.api = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), MockApi))
        self.api.comments, self.api.token = [], TOKEN
        self.url = f"http://127.0.0.1:{self.api.server_port}"
        threading.Thread(target=self.api.serve_forever, args=[0.01]).start()
        self.addCleanup(self.api.shutdown)

    def commit(self, change: dict[str, str]) -> str:
        for name, text in change.items():
            with (self.origin / name).open("a") as file:
                file.write(text)
        git(self.origin, "add", "--all")
        git(self.origin, "commit", "--allow-empty", "--message", "A change")
        return git(self.origin, "rev-parse", "HEAD")

    def review(self, request: PullRequest) -> WorkflowRun:
        """Pushes a two-commit change, advances `main`, and runs the workflow."""
        self.base = git(self.origin, "rev-parse", "main")
        git(self.origin, "checkout", "--detach")
        self.commit(request.change)
        self.head = self.commit({})
        git(self.origin, "checkout", "main")
        self.commit({f"zones/later-{self.base}.example.zone": FILES[ZONE]})
        git(self.origin, "checkout", "--detach")
        git(self.origin, "merge", "--no-ff", "--no-edit", self.head)
        self.merge = git(self.origin, "rev-parse", "HEAD")
        git(self.origin, "update-ref", "refs/pull/merge", self.merge)
        git(self.origin, "checkout", "main")
        return self.workflow(request)

    def checkout(self, commit: str, depth: int, request: PullRequest) -> Path:
        directory = Path(tempfile.mkdtemp(dir=self.home))
        depth = depth if request.depth is None else request.depth
        git(directory, "init")
        git(directory, "remote", "add", "origin", self.origin.as_uri())
        git(directory, "fetch", *([f"--depth={depth}"] if depth else []), "origin", commit)
        git(directory, "checkout", "--detach", commit)
        if not request.can_fetch:
            git(directory, "remote", "set-url", "origin", (self.home / "gone").as_uri())
        if os.geteuid() == 0:
            # The checkout belongs to the runner's user, and the job runs as root.
            os.chown(directory, 1001, 1001)
        return directory

    def shell(self, script: str, directory: Path, env: dict[str, str], run: WorkflowRun) -> bool:
        env = {"PATH": str(self.bin), "HOME": str(self.home), "TMPDIR": str(self.home), **GIT_SETTINGS, **env}
        result = subprocess.run(["sh", "-ec", script], cwd=directory, env=env, capture_output=True, text=True, check=False)
        run.log += result.stdout + result.stderr
        self.assertNotIn(TOKEN, run.log)
        self.assertNotIn("not found", run.log)
        return result.returncode == 0

    def comment_body(self) -> str:
        """Returns the body of the job's only comment."""
        (posted,) = [posted for posted in self.api.comments if posted["author"]["id"] == BOT_ID]
        return posted["body"]

    def test_each_push_updates_one_comment_with_the_traffic_impact(self) -> None:
        # Push the job's comment to the third page, after lookalike comments from another user.
        self.api.comments += [comment(number, f"{COMMENT_MARKER}\nmine", "ana", 1) for number in range(200)]
        run = self.review(PullRequest(SMALL_MOVE))
        self.assertTrue(run.passed, run.log)
        self.assertRegex(self.comment_body(), rf"commit {self.head} passed\.\n\n1 expectation holds\.\n\n### \S+% .* move to another cluster")
        self.assertRegex(self.comment_body(), r"\| sin \| fra \| .* SG 100%")
        self.assertNotIn("later-", self.comment_body(), "later commits on `main` are not part of the change")
        self.assertEqual(run.report, self.comment_body())
        run = self.review(PullRequest(LARGE_MOVE))
        self.assertFalse(run.passed, run.log)
        self.assertRegex(self.comment_body(), rf"(?s)commit {self.head} failed.*limit of 5\.0%.*\| fra \| sin \|")
        self.assertEqual([posted["body"] for posted in self.api.comments[:-1]], [f"{COMMENT_MARKER}\nmine"] * 200)

    def test_the_comment_shows_the_notes_of_check(self) -> None:
        nodes = 'node = { akl-1 = ["192.0.2.31", "2001:db8::31"], akl-2 = ["192.0.2.32"] }\n'
        change = {CLUSTERS: "[cluster.akl]\nplace = [-36.85, 174.76]\ncapacity = 90\n" + nodes, SERVICES: 'ipv6 = "far"\n'}
        run = self.review(PullRequest(change, labels=[LABEL]))
        self.assertTrue(run.passed, run.log)
        self.assertRegex(self.comment_body(), r"with these notes:\n\n    note: .*IPv6")

    def test_a_move_that_is_large_only_by_address_fails(self) -> None:
        run = self.review(PullRequest(rule(["SG", "ID", "TH"], "fra")))
        self.assertFalse(run.passed, run.log)
        self.assertIn("(counted by address)", self.comment_body())

    def test_a_label_accepts_a_large_move_but_no_broken_expectation(self) -> None:
        run = self.review(PullRequest(LARGE_MOVE, labels=["dns", LABEL]))
        self.assertTrue(run.passed and "accepted by label" in self.comment_body(), run.log)
        run = self.review(PullRequest(rule(["DE"], "sin"), labels=[LABEL]))
        self.assertFalse(run.passed, run.log)
        self.assertRegex(self.comment_body(), r"(?s)commit \w+ failed.*gets `sin`.*\| fra \| sin \|")

    def test_a_git_table_hides_no_broken_zones(self) -> None:
        change = {"steerdns.toml": '[git]\nrepository = "zones.git"\n', CLUSTERS: "this is not TOML\n"}
        run = self.review(PullRequest(change, labels=[LABEL]))
        self.assertFalse(run.passed, run.log)
        self.assertIn("clusters.toml", self.comment_body())

    def test_a_shallow_clone_fetches_its_history_or_explains_the_fix(self) -> None:
        run = self.review(PullRequest(SMALL_MOVE, depth=1))
        self.assertTrue(run.passed and "| sin | fra |" in self.comment_body(), run.log)
        run = self.review(PullRequest(SMALL_MOVE, depth=1, can_fetch=False))
        self.assertFalse(run.passed, run.log)
        self.assertRegex(self.comment_body(), r"(?s)Cannot determine the routing impact.*shallow clone.*fetch-depth: 0.*GIT_DEPTH: 0")

    def test_a_fork_gets_the_verdict_and_the_report_without_a_token_or_a_fetch(self) -> None:
        run = self.review(PullRequest(LARGE_MOVE, is_fork=True, can_fetch=False))
        self.assertTrue(not run.passed and "| fra | sin |" in run.report, run.log)
        self.assertEqual(self.api.comments, [])

    def test_a_rejected_comment_is_logged_and_does_not_fail_the_job(self) -> None:
        self.api.token = "a newer one"
        run = self.review(PullRequest(SMALL_MOVE))
        self.assertTrue(run.passed and "Bad credentials" in run.log and "| sin | fra |" in run.report, run.log)


class GitHub(GitHostTests, unittest.TestCase):
    def workflow(self, request: PullRequest) -> WorkflowRun:
        pull = "github.event.pull_request"
        context = {
            f"{pull}.number": NUMBER,
            f"{pull}.head.sha": self.head,
            f"{pull}.labels.*.name": request.labels,
            f"{pull}.head.repo.full_name": "ana/zones" if request.is_fork else "dns/zones",
            "github.repository": "dns/zones",
            "github.token": TOKEN,
        }

        def value(expression: re.Match[str]) -> str:
            python = re.sub(r"github\.[\w.*]+", lambda name: repr(context[name[0]]), expression[1])
            functions = {"cancelled": lambda: False, "contains": lambda items, item: item in items}
            result = eval(python.replace("&&", "and").replace("!", "not "), functions)
            return result if isinstance(result, str) else json.dumps(result)

        def expand(text: str) -> str:
            return re.sub(r"\$\{\{ (.*?) \}\}", value, text)

        run, summary = WorkflowRun(), self.home / "summary"
        summary.write_text("")
        runner = {"GITHUB_ACTIONS": "true", "GITHUB_API_URL": self.url, "GITHUB_REPOSITORY": "dns/zones", "GITHUB_STEP_SUMMARY": str(summary)}
        checkout, *steps = yaml.safe_load((REPO_ROOT / "packaging/ci/github.yml").read_text())["jobs"]["review"]["steps"]
        directory = self.checkout(self.merge, checkout["with"].get("fetch-depth", 1), request)
        for step in steps:
            env = {name: expand(text) for name, text in step["env"].items()}
            self.assertNotIn("${{", step["run"], "an expression in a script allows shell injection")
            self.assertFalse(" report " in step["run"] and TOKEN in env.values())
            if expand(step["if"]) == "true" if "if" in step else run.passed:
                run.passed &= self.shell(step["run"], directory, runner | env, run) or step.get("continue-on-error", False)
        run.report = summary.read_text()
        return run

    def comment_html(self) -> str:
        """Renders the comment as HTML with GitHub's own library."""
        return cmarkgfm.github_flavored_markdown_to_html(self.comment_body(), cmarkgfm.Options.CMARK_OPT_UNSAFE)

    def assert_no_markup(self, rendered: str) -> None:
        self.assertNotRegex(rendered, r"<(b|a|em)\b")
        self.assertNotRegex(re.sub(r"(?s)<code.*?</code>", "", rendered), r"@\w")
        self.assertNotRegex(self.comment_body(), r"(?m)^ {0,3}/")

    def test_configuration_text_is_escaped(self) -> None:
        name = "a|<b>*c*[d](e)@all"
        self.commit({SERVICES: f'[service."{name}"]\npolicy = "near"\ncheck = "edge"\n'})
        text = "```\\010/close <b> @all ::error::x $(echo y) `echo z` %s \\\"\\\\"
        run = self.review(PullRequest(SMALL_MOVE | {ZONE: f'odd TXT "{text}"\n'}))
        self.assertTrue(run.passed, run.log)
        rendered = self.comment_html()
        self.assert_no_markup(rendered)
        self.assertIn(text, html.unescape(rendered))
        self.assertRegex(rendered, r"<td>[^<]*a\|&lt;b&gt;\*c\*\[d\].*</td>\n<td>sin</td>\n<td>fra</td>")
        self.assertRegex(run.log, r"(?s)^::stop-commands::(\w{32})\n.*::error::x.*\n::\1::\n")

    def test_errors_are_escaped_and_secrets_are_redacted(self) -> None:
        receiver = '[alert.to.a]\nkind = "webhook"\nurl = "https://ana:hunter2@example.com/"\n'
        run = self.review(PullRequest({CLUSTERS: "```\n/close <b>ü</b> @all\n", "steerdns.toml": receiver}))
        self.assertFalse(run.passed, run.log)
        self.assert_no_markup(self.comment_html())
        self.assertIn("/close <b>ü</b> @all", html.unescape(self.comment_html()))
        self.assertTrue('url = "*****' in self.comment_body() and "hunter2" not in self.comment_body() + run.log, run.log)

    def test_a_long_report_is_truncated_to_the_comment_limit(self) -> None:
        strings = " ".join([f'"{"x" * 250}"'] * 12)
        run = self.review(PullRequest({ZONE: "".join(f"t{number} TXT {strings}\n" for number in range(40))}))
        self.assertGreater(len(run.log), BODY_MAX)
        self.assertRegex(self.comment_body(), r"Truncated.*\n\n### no clients move to another cluster; 40 RRsets changed")

    def test_the_repair_of_a_broken_base_is_compared_with_the_last_valid_commit(self) -> None:
        self.commit({SERVICES: '[service.ingest]\npolicy = "later"\ncheck = "edge"\n'})
        repair = {CLUSTERS: "[policy.later]\n"}
        run = self.review(PullRequest(repair))
        self.assertTrue(run.passed and "the last valid one" in self.comment_body(), run.log)


class GitLab(GitHostTests, unittest.TestCase):
    # Whether the pipeline runs on the merged result instead of the branch.
    is_merged = False

    def workflow(self, request: PullRequest) -> WorkflowRun:
        runner = {
            "CI_API_V4_URL": f"{self.url}/api/v4",
            "CI_PIPELINE_SOURCE": "merge_request_event",
            "CI_MERGE_REQUEST_IID": str(NUMBER),
            "CI_MERGE_REQUEST_LABELS": ",".join(request.labels),
            "CI_MERGE_REQUEST_PROJECT_ID": str(PROJECT),
            "CI_MERGE_REQUEST_SOURCE_PROJECT_ID": str(PROJECT + request.is_fork),
            "CI_MERGE_REQUEST_DIFF_BASE_SHA": self.base,
            "CI_MERGE_REQUEST_SOURCE_BRANCH_SHA": self.head if self.is_merged else "",
            "CI_MERGE_REQUEST_TARGET_BRANCH_SHA": git(self.origin, "rev-parse", "main") if self.is_merged else "",
        }

        def expand(text: str) -> str:
            return re.sub(r"\$(\w+)", lambda name: runner[name[1]], text)

        def evaluate(condition: str) -> bool:
            left, operator, right = expand(condition).split(" ")
            return {"==": left == right.strip('"'), "=~": bool(re.search(right.strip("/"), left))}[operator]

        run, artifacts = WorkflowRun(), {}
        jobs = yaml.safe_load((REPO_ROOT / "packaging/ci/gitlab.yml").read_text())
        for job in (job for name, job in jobs.items() if not name.startswith(".")):
            matched_rule = next((item for item in job["rules"] if all(map(evaluate, item["if"].split(" && ")))), None)
            if matched_rule is None or not (run.passed or matched_rule.get("when") == "always"):
                continue
            env = {name: expand(text) for name, text in (job["variables"] | matched_rule.get("variables", {})).items()}
            if job.get("environment", {}).get("name") == "steerdns-comment":
                env["REVIEW_TOKEN"] = TOKEN
            if env.get("GIT_STRATEGY") == "empty":
                directory = Path(tempfile.mkdtemp(dir=self.home))
            else:
                directory = self.checkout(self.merge if self.is_merged else self.head, int(env.get("GIT_DEPTH", "1")), request)
            for name, text in artifacts.items():
                (directory / name).write_text(text)
            passed = self.shell("\n".join(job["script"]), directory, runner | env, run)
            if "artifacts" in job and (passed or job["artifacts"].get("when") == "always"):
                artifacts |= {name: (directory / name).read_text() for name in job["artifacts"]["paths"]}
            run.passed &= passed or job.get("allow_failure", False)
        run.report = "".join(artifacts.values())
        return run

    def test_a_pipeline_for_the_merged_result_names_the_commit_of_the_branch(self) -> None:
        self.is_merged = True
        run = self.review(PullRequest(SMALL_MOVE))
        self.assertTrue(run.passed, run.log)
        self.assertRegex(self.comment_body(), rf"(?s)commit {self.head} passed.*\| sin \| fra \|")
        self.assertNotIn("later-", self.comment_body())


if __name__ == "__main__":
    unittest.main()
