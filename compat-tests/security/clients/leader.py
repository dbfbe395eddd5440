#!/usr/bin/env python3
"""Prints the id of the Raft leader, by asking the nodes' admin ports on loopback.

    leader.py ADMIN_PORT...
"""

import json
import sys
import time
from urllib.request import urlopen


def leader_known_at(port: str) -> int:
    """Returns -1 if that node knows no leader, or is down."""
    try:
        with urlopen(f"http://127.0.0.1:{port}/v1/partitions/redpanda/controller/0", timeout=2) as response:
            return json.load(response)["leader_id"]
    except OSError:
        return -1


def main() -> None:
    end = time.monotonic() + 60
    while time.monotonic() < end:
        for node, port in enumerate(sys.argv[1:], start=1):
            if leader_known_at(port) == node:
                print(node)
                return
        time.sleep(0.1)
    sys.exit("leader.py: no node led within a minute")


if __name__ == "__main__":
    main()
