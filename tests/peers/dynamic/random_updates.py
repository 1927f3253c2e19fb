"""Random UPDATEs of one key get the same RCODEs from steerdns as from BIND, and leave the same zone: `random_updates.py COUNT [SEED]`.

Left out is what steerdns refuses and BIND takes: changes of SOA, NS, DNAME and DNSSEC records.
"""
import collections
import random
import sys

import dns.name
import dns.rdata
import dns.rrset
import dns.update
from dns.rdataclass import ANY, IN, NONE, RdataClass
from dns.rdatatype import RdataType
from fixture import ZONE, same, side_by_side, update

# Few names and records, so that updates meet what earlier ones left.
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
    """A record of an UPDATE with any class and TTL, also those that RFC 2136 forbids."""
    rrset = dns.rrset.RRset(dns.name.from_text(name, dns.name.from_text(ZONE)), IN, RdataType.from_text(rtype),
                            deleting=None if rclass == IN else rclass)
    if data is not None:
        rrset.add(dns.rdata.from_text(IN, rtype, data), ttl)
    return rrset


def drawn(dice: random.Random, key: str, held: set[str]) -> dns.update.UpdateMessage:
    """An UPDATE with up to two prerequisites and four changes; one in twenty has a mistake."""
    def record() -> tuple[str, str, str]:
        known = sorted(line for line in held if " NS " not in line)
        if known and dice.random() < 0.5:
            name, _, rtype, data = dice.choice(known).split(maxsplit=3)
            return name, rtype, data
        rtype = dice.choice(list(DATA))
        return dice.choice(NAMES), rtype, dice.choice(DATA[rtype])

    message = update(key)
    for _ in range(dice.choice([0, 0, 1, 1, 2])):
        name, rtype, data = record()
        name = name if dice.random() < 0.8 else "absent"
        whole = [entry(name, rtype, IN, 0, line.split(maxsplit=3)[3]) for line in sorted(held) if line.split()[:3:2] == [name, rtype]]
        chosen = dice.choice([
            [entry(name, dice.choice([rtype, rtype, "ANY", "ANY", "SOA", "NS"]), dice.choice([ANY, NONE]))],
            [entry(name, rtype, IN, 0, data)], whole])
        # BIND fails a prerequisite that has a record twice, though RFC 2136 §3.2.3 compares sets.
        message.prerequisite += [rrset for rrset in chosen if rrset not in message.prerequisite]
    for _ in range(dice.randint(0, 4)):
        name, rtype, data = record()
        message.update += dice.choices([
            entry(name, rtype, IN, dice.choice(TTLS), data), entry(name, rtype, NONE, 0, data), entry(name, rtype, ANY),
            entry(name, "ANY", ANY), entry("@", dice.choice(["SOA", "NS"]), ANY)], weights=[12, 3, 2, 1, 0.3])
    if dice.random() < 0.05:
        # Servers differ in which of two errors they report.
        message.prerequisite.clear()
        name, rtype, data = record()
        section = dice.choice([message.prerequisite, message.update])
        section.insert(dice.randint(0, len(section)), dice.choice([
            entry("www.example.net.", rtype, IN, 0, data), entry(name, rtype, NONE, 60, data), entry(name, rtype, ANY, 0, data)]))
    return message


def folded(records: set[str]) -> set[str]:
    """Records with the names in their RDATA in lower case: servers need not keep the same spelling (RFC 4343)."""
    return {line if " TXT " in line else line.lower() for line in records}


def main() -> None:
    count, seed = int(sys.argv[1]), int(sys.argv[2]) if sys.argv[2:] else 2136
    dice, rcodes = random.Random(seed), collections.Counter[str]()
    with side_by_side() as (ours, bind):
        for key in "ci", "sin":
            held = bind.records(key)
            for number in range(count // 2):
                message = drawn(dice, key, held)
                what = f"seed {seed}, update {number} of {key}, on {sorted(held)}\n{message}\n"
                rcode = bind.send(message)
                same(ours.send(message), rcode, what)
                rcodes[rcode] += 1
                held = bind.records(key)
                same(folded(ours.records(key)), folded(held), what)
            clearing = update(key)
            for name in NAMES:
                clearing.delete(name)
            same([ours.send(clearing), bind.send(clearing)], ["NOERROR"] * 2, "the deletion of all")
    print(dict(rcodes))
    same(set(rcodes), {"NOERROR", "FORMERR", "NXDOMAIN", "YXDOMAIN", "NXRRSET", "YXRRSET", "NOTZONE"}, "the RCODEs that came up")


if __name__ == "__main__":
    main()
