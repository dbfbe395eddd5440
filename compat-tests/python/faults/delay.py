"""Delays every IP packet between network namespaces, on connections that are already open too. Needs no netem.

    delay.py ONE_WAY_MS NAMESPACE=ADDRESS...

Each namespace gets a TUN device, with routes to the other addresses. A packet that leaves by one device enters by the
device of its destination after the delay. Prints `ready`, then runs until standard input closes. The kernel removes the
devices and their routes when the process ends, however it ends.
"""

import collections
import contextlib
import ctypes
import fcntl
import os
import select
import socket
import struct
import subprocess
import sys
import time

DEVICE = "delay0"
CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN, IFF_NO_PI = 0x0001, 0x1000
IPV4_DESTINATION = slice(16, 20)


def open_device(namespace: str) -> int:
    """Moves this process into a namespace, creates the TUN device there and returns its descriptor."""
    with open(f"/run/netns/{namespace}") as handle:
        if ctypes.CDLL(None, use_errno=True).setns(handle.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter the namespace {namespace}")
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    subprocess.run(["ip", "link", "set", DEVICE, "txqueuelen", "10000", "up"], check=True)
    return device


def add_routes(addresses: dict[str, str]) -> None:
    """Routes the traffic between the namespaces through their TUN devices."""
    for namespace, own in addresses.items():
        routes = "".join(f"route add {peer}/32 dev {DEVICE} src {own}\n" for peer in addresses.values() if peer != own)
        subprocess.run(["ip", "-n", namespace, "-batch", "-"], input=routes, text=True, check=True)


def relay(devices: dict[bytes, int], delay_seconds: float) -> None:
    """Passes packets to the device of their destination address, in order, until standard input closes."""
    queue: collections.deque[tuple[float, int, bytes]] = collections.deque()
    stdin = sys.stdin.fileno()
    while True:
        timeout = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        readable, _, _ = select.select([stdin, *devices.values()], [], [], timeout)
        if stdin in readable:
            return
        for device in readable:
            packet = os.read(device, 65536)
            if packet[0] >> 4 == 4 and packet[IPV4_DESTINATION] in devices:
                queue.append((time.monotonic() + delay_seconds, devices[packet[IPV4_DESTINATION]], packet))
        while queue and queue[0][0] <= time.monotonic():
            _, device, packet = queue.popleft()
            os.write(device, packet)


def main() -> None:
    """Sets up the devices and relays."""
    addresses = dict(word.split("=") for word in sys.argv[2:])
    devices = {socket.inet_aton(address): open_device(namespace) for namespace, address in addresses.items()}
    add_routes(addresses)
    # On a busy machine, waiting for a core would add to the delay.
    with contextlib.suppress(PermissionError):
        os.nice(-15)
    print("ready", flush=True)
    relay(devices, float(sys.argv[1]) / 1000)


if __name__ == "__main__":
    main()
