"""Succeeds if a connection logged in again (KIP-368) between two other requests.

    logged_in_again.py NODE_LOG...

The nodes must have logged each request, with `katomic::net=trace`.
"""

import re
import sys
from pathlib import Path

REQUEST = re.compile(r'\brequest peer=(\S+) api="?(\w+)')
# A connection's requests become a word: ApiVersions starts a new connection, and `r` is any other request.
LETTERS = {"ApiVersions": "v", "SaslHandshake": "h", "SaslAuthenticate": "a"}


def count(log: Path) -> int:
    words: dict[str, list[str]] = {}
    for peer, api in REQUEST.findall(log.read_text()):
        words.setdefault(peer, []).append(LETTERS.get(api, "r"))
    return sum(len(re.findall("r(?:ha+)+(?=r)", "".join(word))) for word in words.values())


if __name__ == "__main__":
    total = sum(count(Path(name)) for name in sys.argv[1:])
    print(f"connections logged in again {total} times")
    sys.exit(0 if total else 1)
