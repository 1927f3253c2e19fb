"""The hosts of the reference deployment. The configuration files use the same addresses."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Host:
    """A machine with one address. Only packets between different sites are delayed."""

    name: str
    address: str
    site: str


ZONE = "live.example.com"
# The primary and the backup hostname of each service.
INGEST_HOSTNAMES = (f"ingest.{ZONE}", f"ingest-backup.{ZONE}")
PLAY_HOSTNAMES = (f"play.{ZONE}", f"play-backup.{ZONE}")
NODES = (
    Host("sin-1", "192.0.2.11", "sin"),
    Host("sin-2", "192.0.2.12", "sin"),
    Host("fra-1", "203.0.113.11", "fra"),
    Host("fra-2", "203.0.113.12", "fra"),
)
# Every node is an edge, and these also accept streams.
INGEST_NODES = tuple(node for node in NODES if node.name != "fra-2")
NAMESERVER = Host("ns1", "203.0.113.53", "fra")
ORIGIN = Host("origin", "198.18.0.10", "origin")
RESOLVER = Host("resolver", "198.18.0.53", "isp")
# GeoIP locates this address in Kuala Lumpur, so its nearest cluster is `sin`.
CLIENT = Host("client", "175.139.142.7", "isp")
HOSTS = (*NODES, NAMESERVER, ORIGIN, RESOLVER, CLIENT)


def select_nodes(target: str) -> list[Host]:
    """Returns the node named `target`, or all nodes of the cluster with that name."""
    return [node for node in NODES if target in (node.name, node.site)]
