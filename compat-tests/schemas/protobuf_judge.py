"""protoc judges validity, descriptors and printed texts. buf and Apicurio give second opinions on compatibility."""

import base64
import json
import os
import re
import subprocess
import tempfile
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import Any

import protobuf_pairs
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc
from verdicts import Pair, Tally, Verdict, java, katomic, outcome_of

INCLUDE = Path(protoc.__file__).parent / "_proto"
BUF_BATCH = 200
WIRE_GROUPS = ["u?int32|u?int64|bool|enum|E|F", "sint32|sint64", "string|bytes", "s?fixed32", "s?fixed64"]

# For each rule of the manual, the complaints of buf and Apicurio that it overrides.
ALLOWED = {
    "A field may go without being reserved": r"^FIELD_NO_DELETE|^RESERVED_|removed without reserv|reserved field",
    "Names of fields and oneofs do not count": r'field id changed|Field name changed|Entry" to "\S+Entry"',
    "A type may change within its wire group": "|".join(
        rf'changed type from "(\S+\.)?({group})" to "(\S+\.)?({group})"|before: ({group}) , after ({group})$'
        for group in WIRE_GROUPS
    ),
    "Other labels may change": r"^FIELD_WIRE_COMPATIBLE_CARDINALITY(?!.*required)|Field label changed(?!.*REQUIRED)",
    "One field may move into a oneof": r"^FIELD_SAME_ONEOF",
    "Enum values, defaults, options, extensions and services are not compared": (
        r"^ENUM_VALUE_|^FIELD_SAME_DEFAULT|^RPC_|rpc service"
    ),
}
# The rules of Katomic that a judge lacks in whole or in part.
STRICTER = {
    "buf": {"MESSAGE_REMOVED"},
    "Apicurio": {"PACKAGE_CHANGED", "MESSAGE_REMOVED", "ONEOF_FIELD_REMOVED", "MULTIPLE_FIELDS_MOVED_TO_ONEOF"},
}


def compiled(folder: Path, text: str, *flags: str) -> tuple[Any, str | None]:
    """Returns protoc's files, or its error. It runs in this process, and writes errors to descriptor 2."""
    (folder / "default").write_text(text)
    stderr = os.dup(2)
    with (folder / "errors").open("w") as errors:
        os.dup2(errors.fileno(), 2)
        failed = protoc.main(["protoc", f"-I{folder}", f"-I{INCLUDE}", f"-o{folder}/out", *flags, "default"])
    os.dup2(stderr, 2)
    os.close(stderr)
    if failed:
        return None, (folder / "errors").read_text()
    return FileDescriptorSet.FromString((folder / "out").read_bytes()).file, None


def buf(folder: Path, files: list[list[Any]]) -> dict[int, list[str]]:
    """Returns the complaints about each pair of descriptors."""
    imports = 'syntax = "proto3"; import "google/protobuf/duration.proto"; import "google/protobuf/descriptor.proto";'
    known = compiled(folder, imports, "--include_imports")[0][:-1]
    config = json.dumps({"version": "v2", "breaking": {"use": ["WIRE"]}})
    found = defaultdict(list)
    for start in range(0, len(files), BUF_BATCH):
        for side in (0, 1):
            image = FileDescriptorSet(file=known)
            for index, pair in enumerate(files[start : start + BUF_BATCH], start):
                image.file.append(pair[side])
                image.file[-1].name = f"{index}.proto"
            (folder / f"{side}.binpb").write_bytes(image.SerializeToString())
        command = ["buf", "breaking", "1.binpb", "--against", "0.binpb", "--config", config, "--error-format", "json"]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        if done.returncode not in (0, 100):
            raise RuntimeError(done.stderr)
        for one in map(json.loads, done.stdout.splitlines()):
            found[int(Path(one["path"]).stem)].append(f"{one['type']} {one['message']}")
    return found


def by_number(complaints: list[str]) -> list[str]:
    """Drops what Apicurio says twice because it pairs fields by name, and splits its complaints about maps."""
    text = "\n".join(complaints)
    repeats = [f"required field added.* name={name}," for name in re.findall(r"Field name changed.* after (\w+)", text)]
    repeats += [f"Field type changed, message {name} " for name in re.findall(r"field id changed, message (\w+)", text)]
    result = []
    for one in complaints:
        if any(re.match(repeat, one) for repeat in repeats):
            continue
        maps = re.findall(r"map<(\S+), (\S+)>", one)
        if len(maps) == 2:
            result += [f"before: {old} , after {new}" for old, new in zip(*maps, strict=True) if old != new]
        else:
            result.append(one)
    return result


def second_opinion(name: str, pair: Pair, ours: Verdict, complaints: list[str], tally: Tally) -> None:
    rules = [rule if rule in STRICTER[name] else None for rule, _ in ours["findings"]]
    rules += [next((rule for rule, pattern in ALLOWED.items() if re.search(pattern, one)), None) for one in complaints]
    agrees, rule = bool(ours["findings"]) == bool(complaints), rules[0] if rules and all(rules) else None
    tally.check(name, agrees, outcome_of(ours), *pair, ours["findings"] or complaints, rule=rule)


def check_descriptors(folder: Path, texts: list[str], files: list[Any], tally: Tally) -> None:
    pairs = [
        (text, base64.b64encode(file.SerializeToString()).decode()) for text, file in zip(texts, files, strict=True)
    ]
    for text, file, ours in zip(texts, files, katomic("PROTOBUF", pairs), strict=True):
        tally.check("protoc", ours.get("same", False), "its descriptor has the text's identity", text, ours["errors"])
        if "text" in ours:
            again, error = compiled(folder, ours["text"])
            tally.check("protoc", not error and again[0] == file, "the printed text", text, ours["text"], error)
            served = FileDescriptorProto.FromString(base64.b64decode(ours["serialized"]))
            tally.check("protoc", served == file, "the served descriptor", text)


def judge(random: Random, count: int, tally: Tally) -> None:
    generated = [protobuf_pairs.pair(random, index) for index in range(count)]
    pairs, verdicts, files = [], [], []
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for pair, ours in zip(generated, katomic("PROTOBUF", generated), strict=True):
            sides = [compiled(folder, text) for text in pair]
            if tally.validity("protoc", pair, ours, [error for _, error in sides]):
                pairs.append(pair)
                verdicts.append(ours)
                files.append([found[0] for found, _ in sides])
        check_descriptors(folder, [new for _, new in pairs], [new for _, new in files], tally)
        complaints = buf(folder, files)
    for index, (pair, ours, theirs) in enumerate(zip(pairs, verdicts, java("PROTOBUF", pairs), strict=True)):
        second_opinion("buf", pair, ours, complaints[index], tally)
        if "exception" in theirs:
            tally.count("Apicurio", "gives no verdict")
        else:
            second_opinion("Apicurio", pair, ours, by_number(theirs["findings"]), tally)
