"""Sends single requests of flexible versions. Their formats come from the jar of Kafka's client."""

import functools
import io
import json
import re
import socket
import zipfile
from pathlib import Path
from typing import Any

from harness import COMPAT, expect, tools

Struct = dict[str, Any]
WIDTHS = {"bool": 1, "int8": 1, "int16": 2, "int32": 4, "int64": 8, "uuid": 16}
CLIENT_ID = b"raw"


@functools.cache
def specification(message: str) -> Any:
    jars = Path(tools.class_path(COMPAT / "java/kafka-clients", profile="4.4").partition(":")[0])
    text = zipfile.Path(next(jars.glob("kafka-clients-*.jar")), f"common/message/{message}.json").read_text()
    return json.loads(re.sub(r"(?m)^\s*//.*", "", text))


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def read_varint(source: io.BytesIO) -> int:
    byte = source.read(1)[0]
    return byte if byte < 0x80 else byte & 0x7F | read_varint(source) << 7


class Format:
    """One version of a message, without its tagged fields. A UUID is a number."""

    def __init__(self, message: str, version: int) -> None:
        self.root, self.version = specification(message), version
        self.common = {it["name"]: it["fields"] for it in self.root.get("commonStructs", [])}

    def fields(self, kind: str, field: Struct) -> list[Struct]:
        def is_present(versions: str) -> bool:
            bounds = [int(it) for it in versions.replace("+", f"-{self.version}").split("-")]
            return bounds[0] <= self.version <= bounds[-1]

        return [it for it in field.get("fields") or self.common[kind] if is_present(it["versions"]) and "tag" not in it]

    def encode(self, kind: str, field: Struct, value: Any) -> bytes:
        """A missing value is zero, null or empty."""
        if kind in WIDTHS:
            return int(value or 0).to_bytes(WIDTHS[kind], signed=True)
        if value is None:
            return varint("nullableVersions" not in field)
        if kind == "string":
            return varint(len(value.encode()) + 1) + str(value).encode()
        if kind.startswith("[]"):
            return varint(len(value) + 1) + b"".join(self.encode(kind[2:], field, it) for it in value)
        fields = self.fields(kind, field)
        expect("unknown fields", value.keys() - {it["name"] for it in fields}, set())
        return b"".join(self.encode(it["type"], it, value.get(it["name"])) for it in fields) + varint(0)

    def decode(self, kind: str, field: Struct, source: io.BytesIO) -> Any:
        if kind in WIDTHS:
            return int.from_bytes(source.read(WIDTHS[kind]), signed=True)
        if kind.startswith("[]") or kind in ("string", "records"):
            if (count := read_varint(source) - 1) < 0:
                return None
            if kind.startswith("[]"):
                return [self.decode(kind[2:], field, source) for _ in range(count)]
            return source.read(count).decode() if kind == "string" else source.read(count)
        if kind == field["type"] and "nullableVersions" in field and source.read(1) == b"\xff":
            return None
        struct = {it["name"]: self.decode(it["type"], it, source) for it in self.fields(kind, field)}
        for _ in range(read_varint(source)):
            read_varint(source)
            source.read(read_varint(source))
        return struct


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=60) as opened:
            self.stream = opened.makefile("rwb")

    def close(self) -> None:
        self.stream.close()

    def ask(self, api: str, version: int, **fields: Any) -> Any:
        request, response = Format(f"{api}Request", version), Format(f"{api}Response", version)
        header = request.root["apiKey"].to_bytes(2) + version.to_bytes(2) + bytes(4) + len(CLIENT_ID).to_bytes(2)
        frame = header + CLIENT_ID + varint(0) + request.encode("", request.root, fields)
        self.stream.write(len(frame).to_bytes(4) + frame)
        self.stream.flush()
        source = io.BytesIO(self.stream.read(int.from_bytes(self.stream.read(4))))
        expect("the response's header", source.read(5), bytes(5))
        answer = response.decode("", response.root, source)
        expect("bytes behind the response", source.read(), b"")
        return answer
