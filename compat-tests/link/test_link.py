"""The link, with Apache Kafka as its source. README.md describes the cases."""

import gaps
import move
import running
import scale
import send_order
import speed
from harness import say
from pytest import mark, param

pytestmark = mark.needs("java", "go", "node", "make")
PATIENCE = 240


@mark.stage("link")
@mark.extended
@mark.parametrize("scenario", [*(param(it, marks=mark.long) for it in (move, running, send_order, scale)), gaps])
def test_link(scenario, case):
    case.patience = PATIENCE
    say(scenario.run(case))


@mark.stage("link-10-gib", gib=(10.0, 0.1), rounds=1)
@mark.full
@mark.profile("release")
def test_the_link_copies_in_bounded_memory(case, size):
    case.patience = PATIENCE
    say(speed.run(case, size.gib, size.rounds))
