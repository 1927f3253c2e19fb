"""Creates a TUN device that returns every packet after a fixed delay. Usage: delay.py DEVICE MILLISECONDS"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MAX_PACKET_BYTES = 65535
# Further packets are dropped, as in a router's queue.
MAX_QUEUED_PACKETS = 10_000


def relay(device: str, delay_secs: float) -> None:
    """Prints a line when the device exists, and then relays packets forever."""
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
    print("ready", flush=True)
    queue: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        if select.select([tun], [], [], timeout)[0]:
            packet = os.read(tun, MAX_PACKET_BYTES)
            if len(queue) < MAX_QUEUED_PACKETS:
                queue.append((time.monotonic() + delay_secs, packet))
        while queue and queue[0][0] <= time.monotonic():
            os.write(tun, queue.popleft()[1])


if __name__ == "__main__":
    relay(sys.argv[1], float(sys.argv[2]) / 1000)
