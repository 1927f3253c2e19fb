"""No record that steerdns accepts may break a BIND secondary: `record_types.py MUTATIONS [SEED]`.

Valid records of every assigned type must reach the secondary. Every mutation of them that BIND cannot parse must be rejected.
"""
import random
import socket
import struct
import sys

import dns.name
import dns.query
import dns.rcode
import dns.rdata
import dns.rdatatype
from dns.rdataclass import IN
from fixture import SECRET, TIMEOUT_S, ZONE, Bind, Steerdns, assert_equal, new_update, run, supervise, temp_dir, wait_until

NAME = "016103636f6d00"
# RDATA by type: in presentation format, or as hexadecimal digits after `0x` where dnspython lacks the type.
VALID: dict[int, list[str]] = {
    1: ["192.0.2.1"], 3: [f"0x{NAME}"], 4: [f"0x{NAME}"], 5: ["a.com."], 7: [f"0x{NAME}"], 8: [f"0x{NAME}"], 9: [f"0x{NAME}"],
    10: ["0x", "0x00"], 11: ["192.0.2.1 6 25"], 12: ["a.com."], 13: ["a b"], 14: [f"0x{NAME}{NAME}"], 15: ["1 a.com."], 16: ["a b"],
    17: ["a.com. a.com."], 18: ["1 a.com."], 19: ["311061700956"], 20: ["1508 004"], 21: ["1 a.com."], 22: ["0x470005"],
    23: [f"0x{NAME}"], 25: ["0x0100030d01020304", "0x01000301010203", f"0x010003fd{NAME}01"], 26: ["1 a.com. a.com."],
    27: ["1.0 2.0 3.0"], 28: ["2001:db8::1"], 29: ["52 22 23 N 4 53 32 E 2m 1m 10000m 10m", "90 0 0 S 180 0 0 W 0m 0m 0m 0m"],
    31: ["0x01"], 32: ["0x01"], 33: ["1 1 1 a.com."], 34: ["0x013132", "0x00ff"],
    35: ['1 1 s SIP+D2U "" a.com.', '1 1 u E2U+sip "!^.*$!sip:a@a.com!" .', r'1 1 u a "!^\\+(1|2)([0-9]{2,4})$!\\2!i" .',
         r'1 1 u a "/[^]a-c[:digit:]x-]+(x)?\\1/\\//" .'],
    36: ["1 a.com."], 37: ["1 1 8 AQID", f"0x00010001fd{NAME}01"], 38: ["0x00" + "01" * 16, f"0x7901{NAME}", f"0x80{NAME}"],
    40: ["0x01020304"], 42: ["1:192.0.2.0/24 !2:2001:db8::/32", "0x"], 44: ["1 1 " + "01" * 20, "4 2 " + "01" * 32],
    45: ["1 0 2 . AQID", "1 1 2 192.0.2.1 AQ==", "1 2 2 2001:db8::1 AQ==", "1 3 2 a.com. AQ=="], 49: ["AAIBAQID"],
    52: ["3 1 1 " + "01" * 32], 53: ["3 1 1 " + "01" * 32], 55: ["0x01020001aabb", f"0x01020001aabb{NAME}{NAME}"], 56: ["0x0161"],
    57: ["0x0000030d0102"], 58: [f"0x{NAME}{NAME}"], 61: ["AQID"], 62: ["1 3 A NS CAA"],
    63: ["1 1 1 " + "01" * 48, "1 1 2 " + "01" * 64, "1 1 240 " + "01" * 12],
    64: ["0 a.com.", "0x000100" + "0001000302683200070008" + b"/q{?dns}".hex()],
    65: ["1 . mandatory=alpn,port alpn=h2 no-default-alpn port=443 ipv4hint=192.0.2.1 ech=AAT+DQAA ipv6hint=2001:db8::1",
         "2 a.com. key99=a"],
    66: [f"0x003b010035{NAME}"], 67: ["0x010203"], 68: ["0x010203"], 99: ["a"], 100: ["0x01"], 101: ["0x01"], 102: ["0x01"], 103: ["0x01"],
    104: ["1 0001:0002:0003:0004"], 105: ["1 192.0.2.1"], 106: ["1 0001:0002:0003:0004"], 107: ["1 a.com."],
    108: ["00-00-5e-00-53-2a"], 109: ["00-00-5e-ef-10-00-00-2a"], 256: ['1 1 "https://a.com/"'], 257: ['0 issue "a.com"', "0x000161"],
    258: ["0x0161"], 259: ["0x0000000000000001020161ff"], 260: ["0x0100", "0x0181c0000201", "0x0102" + "01" * 16, f"0x0103{NAME}"],
    261: ["0x0161"], 262: ["0x01610162"], 263: ["0x0161"], 264: ["0x0000000000000001"],
    32768: ["0x00010801" + "01" * 20, "0x00010802" + "01" * 32], 32769: ["0x00010802" + "01" * 32, "0x00010804" + "01" * 48],
    # Unassigned, and for private use.
    54: ["0x00"], 1000: ["0x", "0xc000"], 65280: ["0x00"], 65533: ["0x00"], 65534: ["0x00"],
}
# Bytes that have a meaning in some type: lengths, algorithms, compression pointers, and the syntax of expressions and templates.
SPECIAL = bytes([0, 0, 1, 1, 2, 3, 4, 5, 7, 16, 32, 33, 64, 127, 128, 129, 192, 253, 254, 255]) + b"!\\()[]{}|*+?^$-,.:=%/09ai"


def wire(rtype: int, text: str) -> bytes:
    if text.startswith("0x") and rtype != dns.rdatatype.NSAP:
        return bytes.fromhex(text[2:])
    return dns.rdata.from_text(IN, rtype, text).to_wire() or b""


def mutate(rng: random.Random, rtype: int, rdata: bytes) -> bytes:
    data = bytearray(rdata)
    for _ in range(rng.choice([1, 1, 2, 3])):
        offset = rng.randrange(len(data) + 1 if rng.random() < 0.7 else min(len(data), 5) + 1)
        # Only replacements keep the length of the string that holds an expression or a template.
        match "replace" if rtype in (35, 64) and rng.random() < 0.8 else rng.choice(["replace", "replace", "insert", "delete", "cut"]):
            case "replace":
                data[offset:offset + 1] = [rng.choice(SPECIAL)]
            case "insert":
                data.insert(offset, rng.choice(SPECIAL))
            case "delete":
                del data[offset:offset + 1]
            case _:
                del data[offset:]
    return bytes(data)


def is_parsed(bind: socket.socket, rtype: int, rdata: bytes) -> bool:
    """Returns whether BIND can parse a record, sent in the additional section of a query."""
    owner = dns.name.from_text(ZONE).to_wire() or b""
    bind.send(struct.pack("!6H", 0, 0, 1, 0, 0, 1) + owner + struct.pack("!HH", 6, 1)
              + owner + struct.pack("!HHIH", rtype, 1, 0, len(rdata)) + rdata)
    return bind.recv(4096)[3] & 15 != dns.rcode.FORMERR


def add(server: socket.socket, name: str, rtype: int, *rdatas: bytes) -> str:
    """Adds records as opaque RDATA, which dnspython does not validate. Returns the RCODE."""
    message = new_update("ci")
    for rdata in rdatas:
        message.add(name, 60, dns.rdata.GenericRdata(IN, dns.rdatatype.RdataType.make(rtype), rdata))
    return dns.rcode.to_text(dns.query.tcp(message, "127.0.0.1", TIMEOUT_S, sock=server).rcode())


def main(mutations: int, seed: int = 1) -> None:
    rng = random.Random(seed)
    with temp_dir() as directory:
        steerdns = Steerdns(directory / "steerdns", zone_toml='[transfer]\nallow = [{ key = "standby" }]\n')
        bind, secondary = Bind(directory / "bind"), Bind(directory / "secondary")
        secondary.follow(steerdns)
        with supervise(steerdns, bind, secondary), socket.socket(type=socket.SOCK_DGRAM) as parser:
            for server in steerdns, bind:
                server.start()
            for server in steerdns, bind:
                server.wait_until_ready()
            parser.settimeout(TIMEOUT_S)
            parser.connect((bind.address, bind.port))
            connection = socket.create_connection((steerdns.address, steerdns.port))
            connection.setblocking(False)
            accepted, malformed = [], 0
            for rtype, texts in VALID.items():
                valid = [wire(rtype, text) for text in texts]
                assert_equal(add(connection, f"type{rtype}", rtype, *valid), "NOERROR", f"valid records of type {rtype}")
                rounds = mutations * (8 if rtype in (35, 64, 65) else 1)
                mutated = {b"", b"\0", *(mutate(rng, rtype, rdata) for rdata in valid for _ in range(rounds))}
                parsed = [rdata for rdata in sorted(mutated) if is_parsed(parser, rtype, rdata)]
                # BIND permits only one record in the RRsets of some types.
                for rdata in rng.sample(parsed, min(3, len(parsed))):
                    add(connection, f"type{rtype}", rtype, rdata)
                for rdata in sorted(mutated.difference(parsed)):
                    malformed += 1
                    if add(connection, "malformed", rtype, rdata) != "FORMERR":
                        accepted.append(f"TYPE{rtype} {rdata.hex()}")
            assert_equal(accepted, [], "accepted records that BIND cannot parse")
            assert malformed > 5 * mutations, f"BIND rejected only {malformed} records"
            steerdns.write("ci", "last TXT done")
            wait_until(lambda: assert_equal(has_last_record(steerdns), True, "the last record in a transfer"))
            secondary.start()
            wait_until(lambda: assert_equal(secondary.query_rdata("last", "TXT"), {'"done"'}, "the last record at the secondary"))
            print(f"{len(VALID)} types, {malformed} malformed records rejected")


def has_last_record(server: Steerdns) -> bool:
    """Uses dig, since dnspython is stricter than BIND about some types."""
    return f"last.{ZONE}" in run("dig", f"@{server.address}", "-p", str(server.port), "-y", f"hmac-sha256:standby:{SECRET}", ZONE, "AXFR")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
