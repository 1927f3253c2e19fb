#!/usr/bin/env python3
"""An invented world in which `steerdns learn` can prove itself, without anybody's data.

  world.py make DIR --seed N        writes clusters.csv, networks.csv, samples.csv and truth.csv into DIR
  world.py score DIR <chosen.csv    says how many ms the choices (prefix,cluster) cost viewers

It has 12 clusters, and 60 countries with towns and networks. One route in five between a country and a cluster takes a
detour, so the nearest cluster is often not the fastest. Samples from a tenth of the networks have to reveal that.
A detour adds 20 to 200 ms. GeoIP misplaces 10% of the 5,000 networks, including 3% that get a random location.
"""
import argparse
import csv
import ipaddress
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

Array = np.ndarray[Any, Any]

CLUSTERS = {
    "sin": (1.35, 103.8), "jkt": (-6.2, 106.8), "bkk": (13.8, 100.5), "sgn": (10.8, 106.6),
    "iad": (39.0, -77.5), "lax": (34.0, -118.2), "dfw": (32.8, -96.8), "fra": (50.1, 8.7),
    "lhr": (51.5, -0.1), "cdg": (48.9, 2.3), "gru": (-23.5, -46.6), "eze": (-34.6, -58.4),
}
# Real codes and public addresses, since steerdns treats others specially. They are only labels and numbers here: the
# countries lie elsewhere, and nothing is said about the networks that really have these addresses.
COUNTRIES = """AE AL AM AO AR AT AZ BD BE BG BO CH CL CM CO CR CZ DE DK DO DZ EC EE EG ES ET FI FR GB GE
               GH GR GT HR HU ID IE IL IQ IS IT JM JO JP KE KH KR KZ LT LV MA MX MY NG NL NO NZ PE PH PL""".split()
FIRST_NETWORK = ipaddress.ip_address("80.0.0.0")
FIRST_CARRIER = 64512  # the first AS number for private use
CARRIERS_PER_COUNTRY = 5
AS_NUMBERS = 100  # so each AS number has carriers in three countries, with routes of their own in each, as large operators do

MS_PER_KM = 0.021  # a usual route, there and back
LIGHT_MS_PER_KM = 0.01  # a straight fibre, there and back
CELL_DEGREES = 5
POINT_KM_MAX = 400
MARGIN_MS = 5  # `rtt_margin`: the nearest cluster keeps viewers unless another one is so much faster

DAYS = 7
MONDAY = 1767571200  # 2026-01-05 00:00 UTC
EVENING_HOURS = (19, 23)
EVENING_DETOUR_MS = 60
STRAYS = 0.01  # share of the visits that reach another cluster than the chosen one, with `--source logs`


class Places(NamedTuple):
    """Country (by number) and coordinates of each town or network."""

    country: np.ndarray
    latitude: np.ndarray
    longitude: np.ndarray


def distances_km(places: Places, latitudes: Array, longitudes: Array) -> Array:
    """Great-circle distances: a row for each place, a column for each of the coordinates."""
    lat, lon = np.radians(places.latitude)[:, None], np.radians(places.longitude)[:, None]
    to_lat, to_lon = np.radians(latitudes), np.radians(longitudes)
    half = np.sin((to_lat - lat) / 2) ** 2 + np.cos(lat) * np.cos(to_lat) * np.sin((to_lon - lon) / 2) ** 2
    return 2 * 6371.0088 * np.arcsin(np.sqrt(np.clip(half, 0, 1)))


def cluster_distances_km(places: Places) -> Array:
    return distances_km(places, *np.array(list(CLUSTERS.values())).T)


def cells(places: Places) -> Array:
    """A number for each place's cell: a square of 5 degrees within one country."""
    squares = [np.floor(degrees / CELL_DEGREES) for degrees in (places.latitude, places.longitude)]
    return np.unique(np.stack([places.country, *squares]), axis=1, return_inverse=True)[1].ravel()


def reference(places: Places, network: Array, cluster: Array, ms: Array) -> Array:
    """The ms from each network to each cluster that samples suggest.

    1. Each network has one vote per cluster: its fastest sample, less what the distance suggests. A sample faster than
       light in a straight fibre is a lie, or the network is elsewhere: no vote.
    2. The usual vote is the median of all networks' votes for their nearest cluster: the last mile.
    3. A country's correction for a cluster is the median of its networks' votes and of the usual vote.
    4. A cell's correction is the median of its networks' votes and of its country's correction.
    5. Each cell of a country with votes becomes a measured point: what the distance suggests, plus the correction.
       steerdns applies the nearest point within 400 km, and the distance alone where there is none.
    """
    km = cluster_distances_km(places)
    fastest = np.full(km.shape, np.inf)
    np.minimum.at(fastest, (network, cluster), ms)
    believed = np.isfinite(fastest) & (fastest >= km * LIGHT_MS_PER_KM)
    votes = np.where(believed, fastest - km * MS_PER_KM, np.nan)
    usual = np.full(len(CLUSTERS), np.nanmedian(votes[np.arange(len(km)), km.argmin(1)]))

    cell_of, points = cells(places), []
    for country in np.unique(places.country[believed.any(1)]):
        in_country = places.country == country
        country_correction = np.nanmedian([*votes[in_country], usual], axis=0)
        for cell in np.unique(cell_of[in_country]):
            in_cell = cell_of == cell
            correction = np.nanmedian([*votes[in_cell], country_correction], axis=0)
            centre = places.latitude[in_cell].mean(), places.longitude[in_cell].mean()
            points.append([*centre, *(km[in_cell].mean(0) * MS_PER_KM + correction)])
    points = np.array(points)
    point_km = distances_km(places, points[:, 0], points[:, 1])
    measured = points[point_km.argmin(1), 2:]
    return np.where(point_km.min(1, keepdims=True) <= POINT_KM_MAX, measured, km * MS_PER_KM)


def choose(places: Places, ms: Array) -> Array:
    """The nearest cluster for each network, or the fastest if that is faster by more than the margin."""
    rows, nearest, fastest = np.arange(len(ms)), cluster_distances_km(places).argmin(1), ms.argmin(1)
    return np.where(ms[rows, nearest] - ms[rows, fastest] > MARGIN_MS, fastest, nearest)


def make(options: argparse.Namespace) -> None:
    """Invents a world and a week of samples. The other options leave a seed's towns and networks as they are."""
    if options.visits < 1000 or not all(0 <= part <= 1 for part in (options.carriers, options.share, options.liars)):
        sys.exit("--visits is at least 1000; --carriers, --share and --liars are from 0 to 1")
    rng = np.random.default_rng(options.seed)
    towns = invent_towns(rng)
    town_ms = invent_routes(rng, towns)
    home = np.concatenate([rng.choice(np.flatnonzero(towns.country == country), rng.integers(40, 161))
                           for country in range(len(COUNTRIES))])
    stated_town = stated_towns(rng, towns, home)
    stated = Places(*(column[stated_town] for column in towns))
    carrier = towns.country[home] * CARRIERS_PER_COUNTRY + rng.integers(0, CARRIERS_PER_COUNTRY, len(home))
    true_ms = town_ms[home] + carrier_detours(rng, options.carriers)[carrier]
    slow_cluster = slow_evenings(rng, carrier, true_ms, 0.1 if options.evenings else 0)
    samples = sample_week(rng, options, towns.longitude[home], stated, carrier, true_ms, slow_cluster)

    prefixes = [f"{FIRST_NETWORK + 256 * i}/24" for i in range(len(home))]
    sent = np.isin(np.arange(len(home)), samples[0]).astype(int)
    slow_names = np.array([*CLUSTERS, ""])[slow_cluster]  # -1 is the last one: none
    options.dir.mkdir(parents=True, exist_ok=True)
    write_csv(options.dir / "clusters.csv", [("cluster", "latitude", "longitude")],
              ((cluster, *place) for cluster, place in CLUSTERS.items()))
    write_csv(options.dir / "networks.csv", [("prefix", "country", "latitude", "longitude", "asn")],
              zip(prefixes, np.array(COUNTRIES)[stated.country], *stated[1:], FIRST_CARRIER + carrier % AS_NUMBERS))
    write_csv(options.dir / "truth.csv", [("prefix", *CLUSTERS, "sent", "slow_evenings")],
              ((prefix, *ms, *rest) for prefix, ms, *rest in zip(prefixes, true_ms.round(2), sent, slow_names)))
    write_csv(options.dir / "samples.csv", [], log_lines(rng, *samples, options.evenings))


def invent_towns(rng: np.random.Generator) -> Places:
    """1 to 12 towns in each country, a few hundred km apart."""
    count = len(COUNTRIES)
    latitude, longitude = rng.uniform(-35, 60, count), rng.uniform(-120, 150, count)
    towns = [(country, latitude[country] + 2.5 * rng.normal(), longitude[country] + 2.5 * rng.normal())
             for country in range(count) for _ in range(rng.integers(1, 13))]
    country, latitude, longitude = np.array(towns).T
    return Places(country.astype(int), latitude.round(2), longitude.round(2))


def invent_routes(rng: np.random.Generator, towns: Places) -> Array:
    """True ms from each town to each cluster. One route in five, by country and cluster, takes 20 to 200 ms more."""
    shape = len(COUNTRIES), len(CLUSTERS)
    detours = np.where(rng.random(shape) < 0.2, rng.uniform(20, 200, shape), 0)
    km = cluster_distances_km(towns)
    return 1 + km * MS_PER_KM * rng.uniform(0.9, 1.1, km.shape) + detours[towns.country]


def stated_towns(rng: np.random.Generator, towns: Places, home: Array) -> Array:
    """The towns that the location database states: 3 % are anywhere, 7 % anywhere in the right country."""
    stated, luck = home.copy(), rng.random(len(home))
    anywhere, in_country = luck < 0.03, (luck >= 0.03) & (luck < 0.1)
    stated[anywhere] = rng.integers(0, len(towns.country), anywhere.sum())
    stated[in_country] = [rng.choice(np.flatnonzero(towns.country == towns.country[town])) for town in home[in_country]]
    return stated


def carrier_detours(rng: np.random.Generator, share: float) -> Array:
    """Additional ms from each carrier to each cluster: that share of the carriers has up to 80 on 3 routes in 10."""
    shape = len(COUNTRIES) * CARRIERS_PER_COUNTRY, len(CLUSTERS)
    detours = np.where(rng.random(shape) < 0.3, rng.uniform(0, 80, shape), 0)
    return detours * (rng.random((shape[0], 1)) < share)


def slow_evenings(rng: np.random.Generator, carrier: Array, true_ms: Array, share: float) -> Array:
    """For each network, the cluster to which its carrier takes a detour every evening: the carrier's fastest, or -1."""
    affected = rng.random(carrier.max() + 1) < share
    fastest = np.array([true_ms[carrier == c].sum(0).argmin() for c in range(len(affected))])
    return np.where(affected, fastest, -1)[carrier]


def sample_week(rng: np.random.Generator, options: argparse.Namespace, longitude: Array, stated: Places, carrier: Array,
                true_ms: Array, slow_cluster: Array) -> list[Array]:
    """Network, cluster, ms and unix time of each sample. Every night, the rule learns from the samples so far.

    With `pages`, a visit times the chosen cluster and another one; with `logs`, only the cluster that served it. A time
    is the true one, plus the network's last mile, noise, and in one visit of 20 a full buffer. Liars send any time.
    """
    popularity = np.exp(rng.normal(size=carrier.max() + 1))[carrier]
    popularity *= np.exp(rng.normal(size=len(COUNTRIES)))[stated.country]
    senders = rng.choice(len(carrier), max(5, int(options.share * len(carrier))), False, popularity / popularity.sum())
    lies = rng.random(len(senders)) < options.liars
    # No network has more than a few percent of the visits, or one could drown all others.
    activity = np.minimum(100, rng.pareto(1.2, len(senders)) + 0.1) * np.where(lies, 10, 1)
    last_mile = 10 * np.exp(0.8 * rng.normal(size=len(senders)))

    samples, chosen = [], cluster_distances_km(stated).argmin(1)
    for day in range(DAYS):
        count = len(range(day, options.visits, DAYS))
        sender = rng.choice(len(senders), count, p=activity / activity.sum())
        network = senders[sender]
        hour = rng.normal(20, 4, count) % 24  # local time
        time = MONDAY + 3600 * (24 * day + hour - longitude[network] / 15)
        full_buffer = np.where(rng.random(count) < 0.05, np.minimum(3000, 50 * (1 + rng.pareto(1.2, count))), 0)

        best = chosen[network]
        another = (best + rng.integers(1, len(CLUSTERS), count)) % len(CLUSTERS)
        served = np.where(rng.random(count) < STRAYS, another, best)
        for cluster in (best, another) if options.source == "pages" else (served,):
            ms = true_ms[network, cluster] + last_mile[sender] + full_buffer + 3 * np.exp(rng.normal(size=count))
            evening = (hour >= EVENING_HOURS[0]) & (hour < EVENING_HOURS[1])
            ms += EVENING_DETOUR_MS * (evening & (cluster == slow_cluster[network]))
            samples.append((network, cluster, np.where(lies[sender], rng.uniform(1, 400, count), ms), time))
        so_far = [np.concatenate(column) for column in zip(*samples)]
        chosen = choose(stated, reference(stated, *so_far[:3]))
    return so_far


def log_lines(rng: np.random.Generator, network: Array, cluster: Array, ms: Array, time: Array,
              with_time: bool) -> Iterator[tuple[int | str, ...]]:
    """The samples in random order, each from any address of its network."""
    names, host = list(CLUSTERS), rng.integers(1, 255, len(ms))
    for i in rng.permutation(len(ms)):
        line = FIRST_NETWORK + int(256 * network[i] + host[i]), names[cluster[i]], int(1000 * ms[i])
        yield (int(time[i]), *line) if with_time else line


def write_csv(path: Path, header: list[tuple[str, ...]], rows: Iterable[tuple[object, ...]]) -> None:
    with open(path, "w", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows([*header, *rows])


def score(options: argparse.Namespace) -> None:
    """Prints what the choices on standard input cost, below those by distance, by the rule and by full knowledge."""
    networks, truth = read_csv(options.dir / "networks.csv"), read_csv(options.dir / "truth.csv")
    position = {prefix: i for i, prefix in enumerate(networks["prefix"])}
    places = Places(np.unique(networks["country"], return_inverse=True)[1],
                    networks["latitude"].astype(float), networks["longitude"].astype(float))
    true_ms = np.stack([truth[cluster] for cluster in CLUSTERS], axis=1).astype(float)
    slow = truth["slow_evenings"][:, None] == list(CLUSTERS)
    evening_ms = true_ms + EVENING_DETOUR_MS * slow
    sent = truth["sent"] == "1"
    tested = ~sent & (np.bincount(places.country, sent) >= 3)[places.country]
    if not tested.any():
        sys.exit("no network to test: all of them sent samples, or too few did")

    cell_of = cells(places)
    best_of_cell = np.array([true_ms[cell_of == cell].sum(0).argmin() for cell in range(cell_of.max() + 1)])
    learnt = reference(places, *read_samples(options.dir / "samples.csv", position))
    candidates = {
        "distance alone": cluster_distances_km(places).argmin(1),
        "reference rule": choose(places, learnt),
        "full knowledge per cell": best_of_cell[cell_of],
        "yours": read_choices(sys.stdin, position, tested),
    }
    has_evenings = bool(slow.any())
    print(f"{tested.sum()} networks without samples; ms more than to the best cluster:")
    print(f"{'':24}    mean  95th percentile  over 50 ms" + "  mean from 19 to 23 h" * has_evenings)
    for name, chosen in candidates.items():
        ms = penalties(true_ms, chosen)[tested]
        line = f"{name:24} {ms.mean():7.2f} {np.percentile(ms, 95):16.1f} {100 * (ms > 50).mean():9.1f} %"
        print(line + f"{penalties(evening_ms, chosen)[tested].mean():22.2f}" * has_evenings)


def read_csv(path: Path) -> dict[str, Array]:
    """The columns by name, as text."""
    with open(path, newline="") as file:
        header, *rows = csv.reader(file)
    return dict(zip(header, np.array(rows).T))


def penalties(ms: Array, chosen: Array) -> Array:
    """The ms that the chosen clusters cost more than the best ones."""
    return ms[np.arange(len(ms)), chosen] - ms.min(1)


def read_samples(path: Path, position: dict[str, int]) -> tuple[Array, Array, Array]:
    """Network, cluster and ms of each sample."""
    clusters, samples = list(CLUSTERS), []
    for line in path.read_text().splitlines():
        address, cluster, microseconds = line.split(",")[-3:]
        network = position[address.rsplit(".", 1)[0] + ".0/24"]
        samples.append((network, clusters.index(cluster), int(microseconds) / 1000))
    network, cluster, ms = np.array(samples).T
    return network.astype(int), cluster.astype(int), ms


def read_choices(lines: Iterable[str], position: dict[str, int], tested: Array) -> Array:
    """The chosen cluster of each network. Every tested network needs one; others may be absent."""
    clusters, chosen = list(CLUSTERS), np.full(len(tested), -1)
    for number, row in enumerate(csv.reader(lines), 1):
        if row == ["prefix", "cluster"] or not row:
            continue
        if len(row) != 2 or row[0] not in position or row[1] not in clusters:
            sys.exit(f"line {number}: `{','.join(row)}` is not a prefix of networks.csv and a cluster of clusters.csv")
        chosen[position[row[0]]] = clusters.index(row[1])
    missing = np.flatnonzero(tested & (chosen < 0))
    if len(missing):
        sys.exit(f"{len(missing)} of {tested.sum()} tested networks have no cluster: {list(position)[missing[0]]} …")
    return chosen


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True)
    command = commands.add_parser("make", formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    command.set_defaults(run=make)
    command.add_argument("dir", type=Path)
    command.add_argument("--seed", type=int, required=True, help="another number, another world")
    command.add_argument("--carriers", type=float, default=0, help="share of the carriers with detours of their own")
    command.add_argument("--evenings", action="store_true", help="detours from 19 to 23 h, and times in samples.csv")
    command.add_argument("--visits", type=int, default=100_000, help="visits in the week")
    command.add_argument("--share", type=float, default=0.1, help="share of the networks that send samples")
    command.add_argument("--source", choices=["pages", "logs"], default="pages", help="who measures")
    command.add_argument("--liars", type=float, default=0.03, help="share of the senders whose times are invented")
    command = commands.add_parser("score")
    command.set_defaults(run=score)
    command.add_argument("dir", type=Path)
    options = parser.parse_args()
    options.run(options)


if __name__ == "__main__":
    main()
