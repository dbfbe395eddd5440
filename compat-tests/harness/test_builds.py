"""The stages that mostly compile: optimised builds, the library's documentation, installs and archives."""

import platform

from harness import COMPAT, ROOT, run, shell, tools
from harness.kafka import LAUNCHER
from harness.plugin import RELEASES, stage
from pytest import mark

pytestmark = mark.build
EXTENDED, FULL = [mark.extended], [mark.full, mark.needs("ip")]
LINES = [
    stage("rustdoc", "scripts/check.sh doc", marks=EXTENDED),
    stage("floor", "scripts/lint.sh --floor", marks=[*EXTENDED, mark.needs("java", "make")]),
    stage("test-build", "cargo test --locked --lib --test wire --no-run", marks=EXTENDED),
    stage(
        "simulator-build",
        "cargo test --locked --profile fast --features simulation --test sim --no-run",
        marks=EXTENDED,
    ),
]
# The release profile optimises the whole program again for a static link, which takes minutes.
PROFILES = "release", "fast"
STATIC = [
    stage(
        "archives",
        f"scripts/release.sh {platform.machine()}",
        marks=FULL,
        profile=PROFILES,
        shows="Katomic runs the README's example from the archives.",
    ),
    stage("archives-arm64", "scripts/release.sh", marks=[*FULL, mark.needs("arm64")], profile=PROFILES),
]


@mark.extended
@mark.parametrize((), [stage(f"{name}-build", marks=[mark.profile(name)]) for name in ("fast", "release")])
def test_optimised_build(binary):
    shell("", binary, "--version")


@mark.parametrize("line", LINES)
def test_script(line):
    shell(line)


@mark.parametrize("line", STATIC)
def test_static_build(line, size):
    shell(line, STATIC_PROFILE=size.profile)


@mark.stage("releases-build")
@mark.full
@mark.parametrize("old", RELEASES, indirect=True)
def test_an_earlier_release_builds(old):
    shell("", old, "--version")


@mark.stage("clients-build")
@mark.extended
@mark.needs("java", "node", "make")
def test_the_clients_that_stages_share_install():
    """Stages that run at the same time must not install the same files."""
    run(*tools.kcat(), "-V")
    run(*tools.kafkajs(), "-e", "require('kafkajs')")
    run(tools.python(), "-c", "import confluent_kafka")
    run(LAUNCHER / "tool", "topics", "--version")
    run(ROOT / "scripts/bench/driver/yardstick", "help")
    assert (tools.rust(COMPAT / "outbox/rust") / "outbox-worker").exists()


@mark.stage(
    "installs",
    profile=("release", "dev"),
    shows="Katomic runs the README's example from its package and from a git URL.",
)
@mark.full
@mark.needs("ip")
@mark.parametrize("source", ["package", "git"])
def test_installed_outside_the_checkout_it_runs_the_readmes_example(source, size, tmp_path):
    where = ["--git", ROOT.as_uri(), "--rev", run("git", "rev-parse", "HEAD", cwd=ROOT).strip(), "katomic"]
    if source == "package":
        shell("cargo package --locked --no-verify --target-dir", tmp_path)
        run("tar", "-xmf", *tmp_path.glob("package/*.crate"), cwd=tmp_path)
        where = ["--path", *tmp_path.glob("katomic-*")]
    # It shares the built dependencies. One other setting keeps Cargo from taking it for the checkout's own build.
    install = f"cargo install --locked --profile {size.profile}"
    install += f" --config profile.{size.profile}.package.katomic.codegen-units=5"
    shell(f'cd "$TO"; {install} --root . --target-dir', tools.TARGET, *where, TO=tmp_path, CARGO_INCREMENTAL=0)
    if size.profile == "release":
        shell("scripts/release/binary.sh", tmp_path / "bin/katomic")
    else:
        shell("scripts/release/example.sh", tmp_path / "bin/katomic", "serve")
