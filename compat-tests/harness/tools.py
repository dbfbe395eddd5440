"""Builds and installs the clients' programs, in a cache outside the tree."""

import fcntl
import functools
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from .processes import COMPAT, ROOT, run
from .waiting import say

JVM = ["java", "-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.net.preferIPv4Stack=true"]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


@functools.cache
def from_lib(line: str, *words: object) -> str:
    """Returns the output of a line of bash that uses compat-tests/lib.sh."""
    return run("bash", "-ec", f'. "$0"; {line}', COMPAT / "lib.sh", *words).strip()


CACHE = Path(from_lib('mkdir -p "$COMPAT_CACHE" && cd "$COMPAT_CACHE" && pwd'))


def cached(name: str, inputs: str, build: Callable[[Path], object]) -> Path:
    """Returns a folder of the cache, which `build` creates whenever the inputs have changed."""
    folder, stamp = CACHE / name, CACHE / name / "inputs"
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != inputs:
            say(f"installing {name}")
            shutil.rmtree(folder, ignore_errors=True)
            build(folder)
            stamp.write_text(inputs)
    return folder


def conda(*packages: str) -> Path:
    """Returns the folder with the programs of packages from conda-forge, each given as NAME=VERSION."""
    install = ["micromamba", "create", "-q", "-y", "--override-channels", "-c", "conda-forge", *packages, "-p"]
    name = "-".join(["conda", *packages]).replace("=", "-")
    return cached(name, " ".join(packages), lambda to: run(*install, to)) / "bin"


def python(folder: Path = COMPAT / "python") -> Path:
    """Returns a Python with the packages of a folder's requirements.txt; by default those of the client suites."""
    return Path(from_lib('venv_of "$1"', folder))


def kcat() -> list[str]:
    return ["env", *from_lib('need_kcat; echo "LD_LIBRARY_PATH=$LD_LIBRARY_PATH"; command -v kcat').splitlines()]


def kafkajs() -> list[str]:
    return ["env", f"NODE_PATH={from_lib('kafkajs_folder')}/node_modules", "node"]


@functools.cache
def go(module: Path, package: str = ".", pins: Path | None = None) -> Path:
    """`pins` names another module, whose versions of the dependencies are used."""
    name = f"{module.relative_to(ROOT)}/{package}{f'@{pins.relative_to(ROOT)}' if pins else ''}"
    program, versions = CACHE / "go" / name.replace("/", "-"), ["-modfile", pins / "go.mod"] if pins else []
    run("go", "build", "-mod=readonly", "-buildvcs=false", *versions, "-o", program, package, cwd=module)
    return program


@functools.cache
def rust(crate: Path, *flags: str) -> Path:
    """Returns the folder of the built programs. The crates share it, and so their build of librdkafka."""
    target = CACHE / "rust-outbox"
    run("cargo", "build", "--locked", "--release", "--target-dir", target, *flags, cwd=crate, seconds=3600)
    return target / "release"


def class_path(folder: Path, *sources: Path, profile: str = "", processed: bool = False) -> str:
    """Returns the class path with the jars of a folder's pom.xml, and with the compiled sources.

    If the sources are `processed`, the annotation processors among the jars run.
    """

    def build(to: Path) -> None:
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
        places = f"-DoutputDirectory={to}", f"-DmarkersDirectory={to}", f"-Dbuild.dir={to}"
        run(
            "mvn",
            "-q",
            "-B",
            goal,
            "-DincludeScope=runtime",
            *places,
            *(["-P", profile] if profile else []),
            cwd=folder,
        )
        if sources:
            processing = ["-processorpath", ":".join(map(str, to.glob("*.jar")))] if processed else ["-proc:none"]
            run("javac", *processing, "-parameters", "-cp", f"{to}/*", "-d", to, *sources)

    name = "-".join(["jars", folder.name + profile, *(source.stem for source in sources)])
    built = cached(name, "".join(file.read_text() for file in (folder / "pom.xml", *sources)), build)
    return f"{built}:{built}/*"


def shifted_clock(hours: int) -> dict[str, str]:
    """Returns the variables that shift a process's wall clock. It needs faketime."""
    library = next(Path("/usr/lib").glob("**/faketime/libfaketime.so.1"))
    return {"LD_PRELOAD": str(library), "FAKETIME": f"{hours:+}h", "DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
