"""Has release 0.6.0 write the samples of level_5.py, with the positions of two relays. See the README of the samples.

    python compat-tests/operations/samples/release_0_6.py PROGRAM src/log/tests/samples/RELEASE

Also needs PostgreSQL, and compat-tests/apps/driver on PYTHONPATH.
"""

import os
import sys
import tempfile
from pathlib import Path

import level_5
from harness import Case, expect, run
from harness.wire import one_partition, string, to_port
from level_1 import katomic
from postgres import Server
from write import KAFKA, address, create_topic, wait_for

OFFSET_FETCH = 9
TOPIC = "outbox.event.order"
TABLE = "CREATE TABLE outbox (id int, aggregatetype text DEFAULT 'order', aggregateid text, payload jsonb)"
ROWS = "INSERT INTO outbox (id, aggregateid, payload) SELECT n, 'row-' || n, to_jsonb(n) FROM generate_series(0, 2) n"
# The first relays the rows. The second has only run `init`, so its anchor has no time.
RELAYS = "orders", "unused"


def position(relay: str) -> str:
    """Asks with OffsetFetch v1, because confluent-kafka can return stray bytes after an offset's metadata."""
    place = one_partition("katomic-relay")
    with to_port(int(address(1, KAFKA).split(":")[1]), tls=False) as connection:
        response = connection.request(OFFSET_FETCH, 1, string(f"katomic-relay-{relay}") + place)
    # The offset and a length come before the metadata, and an error code after it.
    return response[len(place) + 10 : -2].decode()


def relay_rows(data: Path) -> None:
    create_topic(TOPIC, {})
    with tempfile.TemporaryDirectory() as home, Case(sys.argv[1], Path(home)) as case:
        server = Server(case, case.ports()[0]).start()
        variables = os.environ | server.variables() | {"KATOMIC_BOOTSTRAP": address(1, KAFKA)}
        psql = server.folder / "psql", "-c"
        run(*psql, TABLE, env=variables)
        for name in RELAYS:
            run(*psql, f"CREATE PUBLICATION {name} FOR TABLE outbox WITH (publish = 'insert')", env=variables)
            run(case.binary, "relay", "init", name, env=variables)
        run(*psql, ROWS, env=variables)
        relay = case.spawn("relay", [case.binary, "relay", "run", RELAYS[0]], env=variables)
        wait_for("the rows", lambda: katomic(f"topic consume {TOPIC}").split() == ["0", "1", "2"])
        expect("the relay's exit code", relay.stop(30), 0)
    (Path(sys.argv[2]) / f"positions-{data.name}.txt").write_text("".join(f"{position(it)}\n" for it in RELAYS))


if __name__ == "__main__":
    level_5.main(relay_rows)
