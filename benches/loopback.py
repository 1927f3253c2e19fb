"""Ports and nodes on loopback, for the benches in this folder."""
import contextlib
import socket


def accept_probes(node: socket.socket) -> None:
    """Passes `tcp` checks for ever; give it a thread."""
    while True:
        node.accept()[0].close()


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as held:
        return [held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]
