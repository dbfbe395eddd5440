"""app.py BOOTSTRAP [PRODUCER_SETTING=VALUE...]: copies `in` to `out` exactly once, and appends each key's count."""

import sys

from quixstreams import Application, State


def count(value: str, state: State) -> str:
    seen = state.get("count", 0) + 1
    state.set("count", seen)
    return f"{value} {seen}"


def main() -> None:
    app = Application(
        broker_address=sys.argv[1],
        consumer_group="quix",
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        producer_extra_config=dict(setting.split("=", 1) for setting in sys.argv[2:]),
    )
    source = app.topic("in", value_deserializer="str")
    app.dataframe(source).apply(count, stateful=True).to_topic(app.topic("out", value_serializer="str"))
    app.run()


if __name__ == "__main__":
    main()
