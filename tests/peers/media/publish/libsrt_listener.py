"""A libsrt media server that accepts stream IDs with the right key. Its main loop can hang while libsrt's threads keep running.

Usage: libsrt_listener.py PORT reads|never-accepts|never-reads KEY LATENCY_MS [PASSPHRASE]
"""

import ctypes
import ctypes.util
import socket
import struct
import sys
import threading

SRTO_LATENCY = 23
SRTO_PASSPHRASE = 26
PACKET_MAX = 1500

port, mode, key, latency_ms, *passphrases = sys.argv[1:]
srt = ctypes.CDLL(next(filter(None, map(ctypes.util.find_library, ["srt", "srt-gnutls", "srt-openssl"]))))


@ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_int, ctypes.c_int, ctypes.c_void_p, ctypes.c_char_p)
def admit(_opaque: int, _caller: int, _version: int, _address: int, stream_id: bytes) -> int:
    """Checks the key. libsrt calls this from its own thread."""
    return 0 if f"key={key},".encode() in stream_id else -1


def read_stream(caller: int) -> None:
    while srt.srt_recvmsg(caller, ctypes.create_string_buffer(PACKET_MAX), PACKET_MAX) > 0:
        pass
    srt.srt_close(caller)


def main() -> None:
    srt.srt_startup()
    srt.srt_setloglevel(2)
    listener = srt.srt_create_socket()
    options = [(SRTO_LATENCY, struct.pack("=i", int(latency_ms)))]
    options += [(SRTO_PASSPHRASE, passphrase.encode()) for passphrase in passphrases]
    for option, value in options:
        assert srt.srt_setsockflag(listener, option, value, len(value)) == 0
    address = struct.pack("=H", socket.AF_INET) + struct.pack(">H4s8x", int(port), socket.inet_aton("127.0.0.1"))
    assert srt.srt_listen_callback(listener, admit, None) == 0
    assert srt.srt_bind(listener, address, len(address)) == 0
    assert srt.srt_listen(listener, 100) == 0
    if mode == "never-accepts":
        threading.Event().wait()
    while True:
        caller = srt.srt_accept(listener, None, None)
        if mode == "reads":
            threading.Thread(target=read_stream, args=(caller,), daemon=True).start()


main()
