"""A TCP relay that takes the brokers' addresses on the clients' host, and can misdirect or damage their requests.

The brokers advertise their own addresses and know nothing of it. A reset stays a reset, and a close a close, because
clients tell them apart. A refused connection becomes a reset, so the relay suits only faults in which no broker stops.
"""

import contextlib
import select
import socket
import struct
import threading
from collections.abc import Callable, Sequence

from harness.network import Host

PRODUCE, OFFSET_FETCH, API_VERSIONS, TXN_OFFSET_COMMIT, SASL_AUTHENTICATE = 0, 9, 18, 28, 36
CONSUMER_GROUP_HEARTBEAT = 68
FLEXIBLE_PRODUCE = 9
# How the libraries' default client ids begin. Java's begin with the client's kind.
CLIENT_IDS = {
    "librdkafka": ("rdkafka",),
    "java": ("producer-", "consumer-"),
    "franz-go": ("kgo",),
    "sarama": ("sarama",),
    "kafkajs": ("kafkajs",),
    "aiokafka": ("aiokafka",),
}


def library_of(client_id: str) -> str:
    return next((library for library, starts in CLIENT_IDS.items() if client_id.startswith(starts)), "")


def endpoint(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


def framed(frame: bytes) -> bytes:
    return struct.pack(">i", len(frame)) + frame


class Request:
    def __init__(self, frame: bytes) -> None:
        self.frame = frame
        self.key, self.version, _, id_bytes = struct.unpack_from(">hhih", frame)
        self.after_id = 10 + max(id_bytes, 0)
        self.library = library_of(frame[10 : self.after_id].decode(errors="replace"))

    def intact(self) -> bytes:
        return framed(self.frame)

    def with_a_negative_length(self) -> bytes:
        return struct.pack(">i", -len(self.frame)) + self.frame

    def of_an_unknown_api(self) -> bytes:
        return framed(struct.pack(">h", 9999) + self.frame[2:])

    def failing_without_acks(self) -> bytes:
        """Gives a Produce acks=0, and a batch whose checksum is wrong."""
        frame = bytearray(self.frame)
        if self.version >= FLEXIBLE_PRODUCE:
            # No tagged fields, and a transactional id whose length takes one byte.
            acks = self.after_id + 2 + max(frame[self.after_id + 1] - 1, 0)
        else:
            acks = self.after_id + 2 + max(struct.unpack_from(">h", frame, self.after_id)[0], 0)
        frame[acks : acks + 2] = bytes(2)
        frame[-5] ^= 1
        return framed(bytes(frame))


class Link:
    """One connection of a client, and the relay's own to the broker. `address` is the one that the client dialled."""

    def __init__(self, client: socket.socket, broker: socket.socket, address: str) -> None:
        self.client, self.broker, self.address = client, broker, address
        # The broker gets no further request, and does not learn when the client leaves.
        self.is_mute = False
        # No response is read.
        self.is_deaf = False

    def abandon(self) -> None:
        """Ends the connection for the client only, as a firewall does that has lost its state."""
        self.is_mute = True
        with contextlib.suppress(OSError):
            self.client.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        for end in self.client, self.broker:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def reset_client(self) -> None:
        """Takes effect when the socket is closed."""
        with contextlib.suppress(OSError):
            self.client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.client.shutdown(socket.SHUT_RD)

    def pass_responses(self) -> None:
        try:
            while (received := self.broker.recv(1 << 16)) and not self.is_deaf:
                with contextlib.suppress(OSError):
                    self.client.sendall(received)
        except OSError:
            return self.reset_client()
        if self.is_deaf:
            closing = select.poll()
            closing.register(self.broker, select.POLLRDHUP)
            closing.poll()
        self.cut()

    def pass_requests(self, tamper: Callable[[Link, Request], bytes]) -> None:
        with contextlib.suppress(OSError), self.client.makefile("rb") as requests:
            while (size := int.from_bytes(requests.read(4))) and len(frame := requests.read(size)) == size:
                if not self.is_mute:
                    self.broker.sendall(tamper(self, Request(frame)))
        if not self.is_mute:
            with contextlib.suppress(OSError):
                self.broker.shutdown(socket.SHUT_WR)


def intact(_: Link, request: Request) -> bytes:
    return request.intact()


class Interposer:
    """`tamper` returns the bytes that the broker gets for a request. `detours` leads new connections elsewhere."""

    def __init__(self, clients: Host, addresses: Sequence[str]) -> None:
        self.tamper: Callable[[Link, Request], bytes] = intact
        self.detours: dict[str, str] = {}
        self.links: set[Link] = set()
        clients.ip(*{f"address add {endpoint(it)[0]}/32 dev lo" for it in addresses})
        clients.case.callback(self.cut)
        for address in addresses:
            with clients.entered():
                listener = clients.case.enter_context(socket.create_server(endpoint(address)))
            clients.case.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=self.accept, args=(listener, address), daemon=True).start()

    def accept(self, listener: socket.socket, address: str) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(listener.accept()[0], address), daemon=True).start()

    def serve(self, client: socket.socket, address: str) -> None:
        with client, socket.socket() as broker:
            link = Link(client, broker, address)
            self.links.add(link)
            try:
                broker.connect(endpoint(self.detours.get(address, address)))
            except OSError:
                link.reset_client()
            else:
                for end in client, broker:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                responses = threading.Thread(target=link.pass_responses, daemon=True)
                responses.start()
                link.pass_requests(lambda *both: self.tamper(*both))
                responses.join()
            self.links.discard(link)

    def links_to(self, address: str) -> list[Link]:
        return [it for it in self.links.copy() if it.address == address]

    def cut(self) -> None:
        for link in self.links.copy():
            link.cut()

    def mend(self) -> None:
        """Leaves the open connections as they are."""
        self.tamper, self.detours = intact, {}
