"""The librdkafka workers of docs/examples store each output once through power cuts, if a supervisor restarts them."""

import os
import random
import time

from example_shop import Shop
from harness import Cluster, say
from harness.entries import await_one_entry
from harness.plugin import stage
from harness.supervisor import Supervisor
from pytest import mark

STAGES = [
    stage("examples-power-cuts", marks=[mark.extended], cuts=(2, 1), settings=""),
    stage("examples-power-cuts-long", marks=[mark.full], cuts=(10, 1), settings=""),
]


@mark.needs("make")
@mark.parametrize("worker", ["python", "rust"])
@mark.parametrize((), STAGES)
def test_a_restarted_worker_stores_every_output_once(worker, case, size):
    cluster = Cluster(case, 3, ["num.partitions=4", *size.settings.split()])
    shop = Shop(case, worker, cluster.bootstrap)
    cluster.start().cli("topic", "create", "orders", "invoices", "shipments")
    variables = os.environ | shop.variables
    supervisor = Supervisor(case, lambda life: case.spawn(f"{worker}-{life}", shop.command, env=variables))
    # The orders come faster than the transactions end, so nearly every cut meets an open one.
    with shop.feeding(every=0.003):
        for number in range(size.cuts):
            await_one_entry(cluster)
            time.sleep(random.uniform(0, 0.1))
            cluster.kill()
            cluster.start()
            say(f"power cut {number + 1} of {size.cuts}")
    shop.check_outputs()
    exits = supervisor.lives[:-1]
    for life in exits:
        assert (life.child.returncode, len(life.lines("stopped: "))) == (1, 1), life.output()[-1500:]
        say(life.lines("stopped: ")[0])
    # The Rust worker also tries to abort after a fatal error, and then stops.
    aborts = len(supervisor.lines("aborting: ")) - sum(map(ended_in_an_abort, exits))
    say(f"{worker}: {len(shop.sent)} orders stored once, with {len(exits)} fatal and {aborts} abortable errors")
    assert exits or aborts, "no power cut met a transaction in memory"


def ended_in_an_abort(life):
    return any(line.startswith("aborting: ") for line in life.lines("aborting: ", "committed ")[-1:])
