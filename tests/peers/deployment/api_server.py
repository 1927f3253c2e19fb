"""Runs the documented Kubernetes commands against a real API server on loopback: `api_server.py DIRECTORY`.

DIRECTORY contains etcd, kube-apiserver, kube-controller-manager and kubectl. The nodes have no kubelet, so the controllers
create pods and Pod Security admits them, but no container runs.
"""
import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

REPO_ROOT = Path(__file__).resolve().parents[3]
TIMEOUT_S = 180
NODES = ["ns1", "ns2", "web1"]


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Cluster:
    """A control plane with NODES. Closing `stack` shuts it down."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.home = home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        # Inherit only PATH, so that kubectl cannot find another cluster.
        self.env = {"PATH": f"{sys.argv[1]}:{os.environ['PATH']}", "HOME": str(home), "KUBECONFIG": f"{home}/config"}
        etcd, peer, api = (f"127.0.0.1:{port}" for port in free_ports(3))
        (home / "tokens").write_text("test,admin,1,system:masters\n")
        self.sh(f"openssl genrsa -out {home}/key 2048")
        self.sh(f"kubectl config set-cluster own --server https://{api} --insecure-skip-tls-verify")
        self.sh("kubectl config set-credentials own --token test")
        self.sh("kubectl config set-context own --cluster own --user own && kubectl config use-context own")

        def start(command: str) -> None:
            log = stack.enter_context((home / "log").open("a"))
            program = stack.enter_context(subprocess.Popen(command.split(), cwd=home, env=self.env, stdout=log, stderr=log))
            stack.callback(program.kill)

        start(
            f"etcd --listen-client-urls http://{etcd} --advertise-client-urls http://{etcd} --listen-peer-urls http://{peer} "
            f"--initial-advertise-peer-urls http://{peer} --initial-cluster default=http://{peer}"
        )
        # Without a kubelet, nodes would keep the `not-ready` taint. The watch cache needs an etcd newer than 3.4.16.
        start(
            f"kube-apiserver --etcd-servers http://{etcd} --bind-address 127.0.0.1 --secure-port {api.split(':')[1]} --cert-dir . "
            "--advertise-address 127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 192.0.2.0/24 "
            "--token-auth-file tokens --service-account-key-file key --service-account-signing-key-file key "
            "--service-account-issuer test --disable-admission-plugins TaintNodesByCondition --watch-cache=false"
        )
        self.wait_until("the API server is ready", lambda: self.sh("kubectl get --raw /readyz || true") == "ok")
        start(
            "kube-controller-manager --kubeconfig config --secure-port 0 --leader-elect=false "
            "--controllers daemonset,statefulset,serviceaccount"
        )
        for name in NODES:
            self.sh(f"echo '{json.dumps({'apiVersion': 'v1', 'kind': 'Node', 'metadata': {'name': name}})}' | kubectl create --filename -")

    def sh(self, command: str) -> str:
        result = subprocess.run(["sh", "-ec", command], cwd=REPO_ROOT, env=self.env, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"{command}\n{result.stderr}"
        return result.stdout

    def wait_until(self, description: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            assert time.monotonic() < deadline, f"timed out waiting until {description}\n{(self.home / 'log').read_text()[-4000:]}"
            time.sleep(0.5)

    def has_no_desired_pods(self) -> bool:
        status = json.loads(self.sh("kubectl get daemonset steerdns --namespace steerdns --output json"))["status"]
        return "observedGeneration" in status and status["desiredNumberScheduled"] == 0

    def nodes_with_pods(self) -> list[str]:
        jsonpath = "{..nodeAffinity..matchFields[0].values[0]}"
        return sorted(self.sh(f"kubectl get pods --namespace steerdns --output 'jsonpath={jsonpath}'").split())

    def names(self, kind: str) -> list[str]:
        return sorted(self.sh(f"kubectl get {kind} --namespace steerdns --output 'jsonpath={{.items[*].metadata.name}}'").split())


def check_fleet(commands: str) -> None:
    """All pods of the StatefulSet are created although none is ready, each with its own volume and the Secrets that it mounts."""
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack)
        cluster.sh(commands)
        pods = [f"steerdns-{ordinal}" for ordinal in range(3)]
        cluster.wait_until(f"{pods} exist", lambda: cluster.names("pods") == pods)
        assert cluster.names("persistentvolumeclaims") == [f"state-{pod}" for pod in pods]
        assert cluster.names("secrets") == ["cookies", "fleet"]
        assert not cluster.names("daemonsets")
        cluster.sh(f"{commands.splitlines()[-1]} --dry-run=server --validate=strict --warnings-as-errors")


def main() -> None:
    section = (REPO_ROOT / "docs/containers.md").read_text().split("\n## Kubernetes\n")[1].split("\n## ")[0]
    readme = (REPO_ROOT / "packaging/kubernetes/README.md").read_text()
    fleet_commands, load_balancer_commands, host_commands = re.findall(r"```sh\n(.*?)```", section + readme, re.DOTALL)
    check_fleet(fleet_commands)
    for commands, nodes in [(host_commands, NODES[:2]), (load_balancer_commands, NODES)]:
        with contextlib.ExitStack() as stack:
            cluster = Cluster(stack)
            apply = commands.splitlines()[-1]
            if commands == host_commands:
                cluster.sh(apply)
                cluster.wait_until("no pods are scheduled while no node has the label", cluster.has_no_desired_pods)
            cluster.sh(commands)
            cluster.wait_until(f"{nodes} have pods", lambda cluster=cluster, nodes=nodes: cluster.nodes_with_pods() == nodes)
            # A dry run does not create the namespace that the other objects need, so it runs after the real apply.
            cluster.sh(f"{apply} --dry-run=server --validate=strict --warnings-as-errors")


if __name__ == "__main__":
    main()
