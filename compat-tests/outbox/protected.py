"""The ACLs and the backup of a run with --acls-and-backup."""

import shlex
import subprocess
from pathlib import Path


def katomic(state: Path, *words: str) -> subprocess.CompletedProcess[str]:
    program = dict(word.split("=", 1) for word in shlex.split((state / "cluster").read_text()))["PROGRAM"]
    return subprocess.run([program, *words], input="x\n", capture_output=True, text=True, timeout=600, check=False)


def restrict(state: Path, bootstrap: str) -> None:
    """Leaves the clients only Read and Write on the workers' topics, and Read on their groups."""
    prefixed = "acl create --resource-pattern-type prefixed --allow-principal ANONYMOUS"
    for command in (
        "topic create forbidden",
        f"{prefixed} --operation read,write --topic source- --topic shard-",
        f"{prefixed} --operation read --group outbox-",
        "acl create --allow-principal nobody --operation all --topic *",
    ):
        if (done := katomic(state, *command.split(), "--bootstrap", bootstrap)).returncode:
            raise RuntimeError(f"{command}: {done.stderr}")


def problems(state: Path, bootstrap: str) -> list[str]:
    """Checks that the ACLs are still enforced, and that the backup restores."""
    denied = katomic(state, "topic", "produce", "forbidden", "--bootstrap", bootstrap)
    verified = katomic(state, "backup", "verify", "--from", str(state / "store"))
    print(verified.stdout, end="")
    found = [] if "authoriz" in denied.stderr.lower() else [f"the ACLs were not enforced: {denied.stderr}"]
    return found + ([f"the backup does not restore: {verified.stderr}"] if verified.returncode else [])
