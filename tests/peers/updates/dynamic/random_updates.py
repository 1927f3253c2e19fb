"""Random UPDATEs with one key must give the same RCODEs and the same zone in steerdns and BIND: `random_updates.py COUNT [SEED]`.

Updates that steerdns rejects but BIND accepts are excluded: changes to SOA, NS, DNAME and DNSSEC records.
"""
import collections
import random
import sys

import dns.name
import dns.rcode
import dns.rdata
import dns.rrset
import dns.update
from dns.rdataclass import ANY, IN, NONE, RdataClass
from dns.rdatatype import RdataType
from fixture import ZONE, assert_equal, new_update, start_both

# Few names and records, so that updates often touch the results of earlier ones.
NAMES = ["@", "a", "A", "b", "x.a", "y.x.a", "*", "*.b", "_sip._tcp"]
DATA = {
    "A": ["127.0.0.2", "127.0.0.3", "127.0.0.4"],
    "AAAA": ["::1"],
    "TXT": ['"one"', '"One"', '"one" "two"', '""'],
    "CNAME": [f"a.{ZONE}", "lb.example.net."],
    "MX": ["10 mail.example.net.", "10 MAIL.example.net.", "20 mail.example.net."],
    "SRV": ["1 1 443 sip.example.net.", "1 2 443 sip.example.net."],
    "TYPE65280": [r"\# 0", r"\# 2 00ff"],
}
TTLS = [0, 60, 300, 86_400]


def entry(name: str, rtype: str, rclass: RdataClass, ttl: int = 0, data: str | None = None) -> dns.rrset.RRset:
    """Builds an UPDATE record with any class and TTL, including combinations that RFC 2136 forbids."""
    rrset = dns.rrset.RRset(dns.name.from_text(name, dns.name.from_text(ZONE)), IN, RdataType.from_text(rtype),
                            deleting=None if rclass == IN else rclass)
    if data is not None:
        rrset.add(dns.rdata.from_text(IN, rtype, data), ttl)
    return rrset


def random_update(rng: random.Random, key: str, zone_records: set[str]) -> dns.update.UpdateMessage:
    """Generates an UPDATE with up to two prerequisites and four changes. One in twenty is invalid."""
    def record() -> tuple[str, str, str]:
        known = sorted(line for line in zone_records if " NS " not in line)
        if known and rng.random() < 0.5:
            name, _, rtype, data = rng.choice(known).split(maxsplit=3)
            return name, rtype, data
        rtype = rng.choice(list(DATA))
        return rng.choice(NAMES), rtype, rng.choice(DATA[rtype])

    message = new_update(key)
    for _ in range(rng.choice([0, 0, 1, 1, 2])):
        name, rtype, data = record()
        name = name if rng.random() < 0.8 else "absent"
        full_rrset = [entry(name, rtype, IN, 0, line.split(maxsplit=3)[3])
                      for line in sorted(zone_records) if line.split()[:3:2] == [name, rtype]]
        chosen = rng.choice([
            [entry(name, rng.choice([rtype, rtype, "ANY", "ANY", "SOA", "NS"]), rng.choice([ANY, NONE]))],
            [entry(name, rtype, IN, 0, data)], full_rrset])
        # BIND fails a prerequisite that lists a record twice, although RFC 2136 §3.2.3 compares sets.
        message.prerequisite += [rrset for rrset in chosen if rrset not in message.prerequisite]
    for _ in range(rng.randint(0, 4)):
        name, rtype, data = record()
        message.update += rng.choices([
            entry(name, rtype, IN, rng.choice(TTLS), data), entry(name, rtype, NONE, 0, data), entry(name, rtype, ANY),
            entry(name, "ANY", ANY), entry("@", rng.choice(["SOA", "NS"]), ANY)], weights=[12, 3, 2, 1, 0.3])
    if rng.random() < 0.05:
        # Servers differ in which of two errors they report.
        message.prerequisite.clear()
        name, rtype, data = record()
        section = rng.choice([message.prerequisite, message.update])
        section.insert(rng.randint(0, len(section)), rng.choice([
            entry("www.example.net.", rtype, IN, 0, data), entry(name, rtype, NONE, 60, data), entry(name, rtype, ANY, 0, data)]))
    return message


def fold_case(records: set[str]) -> set[str]:
    """Lowercases all records except TXT, because servers need not preserve the case of names (RFC 4343)."""
    return {line if " TXT " in line else line.lower() for line in records}


def main() -> None:
    count, seed = int(sys.argv[1]), int(sys.argv[2]) if sys.argv[2:] else 2136
    rng, rcodes = random.Random(seed), collections.Counter[str]()
    with start_both() as (steerdns, bind):
        for key in "ci", "sin":
            zone_records = bind.records(key)
            for number in range(count // 2):
                message = random_update(rng, key, zone_records)
                description = f"seed {seed}, update {number} of {key}, on {sorted(zone_records)}\n{message}\n"
                rcode, response = bind.send(message), steerdns.exchange(message)
                assert_equal(dns.rcode.to_text(response.rcode()), rcode, description)
                assert response.had_tsig, f"unsigned response (RFC 8945 §5.3): {description}"
                rcodes[rcode] += 1
                zone_records = bind.records(key)
                assert_equal(fold_case(steerdns.records(key)), fold_case(zone_records), description)
            delete_all = new_update(key)
            for name in NAMES:
                delete_all.delete(name)
            assert_equal([steerdns.send(delete_all), bind.send(delete_all)], ["NOERROR"] * 2, "deleting all names")
    print(dict(rcodes))
    assert_equal(set(rcodes), {"NOERROR", "FORMERR", "NXDOMAIN", "YXDOMAIN", "NXRRSET", "YXRRSET", "NOTZONE"}, "the RCODEs covered")


if __name__ == "__main__":
    main()
