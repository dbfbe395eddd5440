"""Record batches for the raw client."""

import functools
import struct
import time

CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ 0x82F63B78 * (crc & 1), range(8), byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    crc, table = 0xFFFFFFFF, CRC_TABLE
    for byte in data:
        crc = table[crc & 0xFF ^ byte] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def varint(number: int) -> bytes:
    """Takes no negative number."""
    rest, encoded = 2 * number, bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def sized(data: bytes) -> bytes:
    return varint(len(data)) + data


def batch(records: bytes, count: int = 1, attributes: int = 0, producer: bytes = b"\xff" * 14) -> bytes:
    """`producer` is the encoded id, epoch and first sequence number."""
    now = time.time_ns() // 10**6
    checked = struct.pack(">hiqq", attributes, count - 1, now, now) + producer + struct.pack(">i", count) + records
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def batch_of_one(value: bytes) -> bytes:
    return batch(sized(b"\0\0\0\1" + sized(value) + varint(0)))
