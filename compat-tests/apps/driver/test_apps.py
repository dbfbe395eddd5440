"""Real applications on default settings store every record once, while the broker is restarted under them."""

import itertools

from application import Plan
from debezium import Debezium
from fanout import Fanout
from flink import Flink, FlinkCommit, FlinkDown
from harness import say
from pytest import mark, param
from quix import Quix
from spring import Spring
from streams import Streams

ALL = Fanout, Flink, FlinkCommit, Streams, Debezium, Spring, Quix


def cases(name, tier, apps, restarts, sizes=(1, 3), signals=("term", "kill"), target="katomic", settings=""):
    """Returns a test for each application, cluster size and signal. The first one is the short form."""
    stage = mark.stage(name, restarts=(restarts, 1), patience=180, target=target, settings=settings)
    for number, (app, nodes, signal) in enumerate(itertools.product(apps, sizes, signals)):
        needs = {Debezium: ["postgresql"], FlinkDown: ["faketime"]}.get(app, [])
        marks = [stage, tier, mark.needs("java", *needs), *[mark.long] * (number > 0)]
        yield param(app, nodes, signal, id=f"{name}-{app.__name__}-{nodes}-{signal}", marks=marks)


CASES = [
    *cases("flink", mark.extended, [Flink], 2, [1], ["term"]),
    *cases("flink-commit", mark.extended, [FlinkCommit], 2, signals=["kill"]),
    *cases("streams", mark.extended, [Streams], 2),
    *cases("flink-down", mark.full, [FlinkDown], 1, [1], ["kill"], settings=FlinkDown.SETTINGS),
    *cases("flink-long", mark.full, [Flink, FlinkCommit], 10, (3, 1)),
    *cases("streams-long", mark.full, [Streams], 10, (3, 1)),
    *(it for app in (Debezium, Spring, Quix, Fanout) for it in cases(app.__name__.lower(), mark.full, [app], 10)),
    *cases("apps-on-kafka", mark.full, ALL, 2, target="kafka"),
    *cases("apps-send-order", mark.full, ALL, 10, settings="katomic.default.txn.order=send"),
]


@mark.parametrize(("app", "nodes", "signal"), CASES)
def test_every_record_is_stored_once(app, nodes, signal, case, size):
    case.patience = size.patience
    say(app(case, Plan(size.target, nodes, signal == "term", size.restarts, size.settings.split())).run())
