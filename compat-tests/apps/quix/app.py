"""app.py BOOTSTRAP [PRODUCER_SETTING=VALUE...]: copies `in` to `out` exactly once, and appends each key's count.

The variable COMMIT_SECONDS replaces the default time between commits.
"""

import os
import sys

from quixstreams import Application, State


def count(value: str, state: State) -> str:
    seen = state.get("count", 0) + 1
    state.set("count", seen)
    return f"{value} {seen}"


def main() -> None:
    pace = {"commit_interval": float(os.environ["COMMIT_SECONDS"])} if "COMMIT_SECONDS" in os.environ else {}
    app = Application(
        broker_address=sys.argv[1],
        consumer_group="quix",
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        producer_extra_config=dict(setting.split("=", 1) for setting in sys.argv[2:]),
        **pace,
    )
    source = app.topic("in", value_deserializer="str")
    app.dataframe(source).apply(count, stateful=True).to_topic(app.topic("out", value_serializer="str"))
    app.run()


if __name__ == "__main__":
    main()
