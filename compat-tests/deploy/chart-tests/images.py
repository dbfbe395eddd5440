"""Packs images of one layer, and gives them to containerd."""

import hashlib
import json
import re
import tempfile
from pathlib import Path

from control_plane import Object
from harness import ROOT, run
from machine import debian


def load(name: str, files: Path, config: Object) -> None:
    archive = files.parent
    run("tar", "-cf", archive / "layer.tar", "--numeric-owner", "-C", files, ".")
    with (archive / "layer.tar").open("rb") as layer:
        layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.file_digest(layer, 'sha256').hexdigest()}"]}
    described = {"architecture": run("dpkg-deb", "-f", next(debian().glob("runc*.deb")), "Architecture").strip()}
    (archive / "config.json").write_text(json.dumps(described | {"os": "linux", "config": config, "rootfs": layers}))
    manifest = {"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}
    (archive / "manifest.json").write_text(json.dumps([manifest]))
    run("tar", "-cf", "image.tar", "layer.tar", "config.json", "manifest.json", cwd=archive)
    run("ctr", "--namespace=k8s.io", "images", "import", archive / "image.tar")


def load_pause() -> None:
    """Its process holds each pod's namespaces."""
    with tempfile.TemporaryDirectory(dir=".") as folder:
        files = Path(folder, "files").absolute()
        run("install", "-D", debian() / "bin/busybox", files / "busybox")
        load("pause:test", files, {"User": "65535", "Entrypoint": ["/busybox", "sleep", "inf"]})


def load_katomic(name: str, program: str, variables: dict[str, str]) -> None:
    """It has the files of docker/image.sh, and the libraries of a program that is not static."""
    with tempfile.TemporaryDirectory(dir=".") as folder:
        files = Path(folder, "files").absolute()
        run("env", f"KATOMIC_STATIC={program}", ROOT / "docker/image.sh", files)
        # The image lacks this machine's ld.so.cache, so the libraries go where the loader always searches.
        # The loader itself has an absolute path, which it keeps.
        for wanted, found in re.findall(r"(?:(\S+) => )?(/\S+)", run("ldd", program)):
            run("install", "-D", found, f"{files}{Path('/usr/lib', wanted or found)}")
        environment = ["PATH=/usr/bin", *map("=".join, variables.items())]
        load(name, files, {"User": "101:101", "Entrypoint": ["/usr/bin/katomic"], "Cmd": ["serve"], "Env": environment})
