"""The simulator, the mutants, and the unit tests that are too long for the gate."""

from harness import shell
from harness.plugin import stage
from pytest import mark

FULL = [mark.full]
LINES = [
    # Its time is virtual, so it can yield the processors to the stages beside it.
    stage(
        "simulation",
        "nice scripts/sim.sh --tests {only}",
        marks=[mark.extended],
        only=("", "scenarios::terms"),
        shows="The guarantees hold for 200 seeded schedules of faults, and 100 walks.",
    ),
    stage("simulation-5000", "scripts/sim.sh {seeds}", marks=FULL, seeds=(5000, 3)),
    stage("walk-2000", "scripts/sim.sh --walk {seeds}", marks=FULL, seeds=(2000, 2)),
    stage("simulation-real-time", "scripts/sim.sh --real {seeds}", marks=FULL, seeds=(100, 1)),
    stage(
        "fuzz",
        "FUZZ_TIMES={times} cargo test --locked --lib hostile",
        marks=FULL,
        times=(100, 1),
        shows="Damaged requests, batches, files, schemas and records cause no panic and no unbounded memory use.",
    ),
    stage("partitions-tiered", "cargo test --locked --lib archive::idle -- {only}", marks=FULL, only=("--ignored", "")),
]


@mark.parametrize("line", LINES)
def test_script(line, size):
    shell(line.format(**vars(size)))


@mark.stage("simulation-mutants", only=("", "no-term-fence"), profile=("fast", "dev"))
@mark.full
@mark.build
def test_the_simulator_finds_each_mutant(size):
    shell(f"scripts/sim.sh --mutants {size.only}", MUTANTS_PROFILE=size.profile)


@mark.stage(
    "mutants",
    only=("", "abort-commits"),
    seconds=(60, 10),
    optimisation=(2, 0),
    shows="The fault checker finds the bugs of fourteen broken builds, within six seeds each.",
)
@mark.full
@mark.build
@mark.needs("java")
def test_the_fault_checker_finds_each_mutant(size):
    shell(f"scripts/mutants.sh --seconds {size.seconds} {size.only}", CARGO_PROFILE_FAST_OPT_LEVEL=size.optimisation)
