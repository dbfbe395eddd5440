"""Prints the licences and notices of the crates in the binary for a target: licences.py TARGET."""

import json
import re
import subprocess
import sys
from pathlib import Path

NOTICE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|py|c|h)$)", re.IGNORECASE)


def cargo(*words: str) -> str:
    return subprocess.check_output(["cargo", *words, "--locked"], text=True)


def main() -> None:
    target = sys.argv[1]
    tree = cargo("tree", "--target", target, "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()[1:]}
    print("Katomic contains these crates, unmodified. `cargo vendor` in Katomic's repository downloads their sources.")
    printed: dict[str, str] = {}
    for crate in json.loads(cargo("metadata", "--format-version", "1", "--filter-platform", target))["packages"]:
        if (crate["name"], f"v{crate['version']}") not in linked:
            continue
        print(f"\n===== {crate['name']} {crate['version']}: {crate['license']}\n{crate['repository'] or ''}")
        folder = Path(crate["manifest_path"]).parent
        # The C libraries inside a crate have licence files of their own.
        for file in sorted(path for path in folder.rglob("*") if NOTICE.match(path.name) and path.is_file()):
            name, text = str(file.relative_to(folder.parent)), file.read_text(errors="replace")
            first = printed.setdefault(text, name)
            print(f"\n--- {name}\n{text if first == name else f'The same text as {first}.'}")
    built_in = Path(__file__).resolve().parents[2] / "src/schemas/protobuf/builtin/NOTICE"
    print(f"\n===== Protobuf definitions: Apache-2.0\n{built_in.read_text()}")


if __name__ == "__main__":
    main()
