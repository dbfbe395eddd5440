"""SeaweedFS as an S3 server: on loopback, with test keys, one bucket and no telemetry."""

import hashlib
import json
import os
import shutil

from .case import HOST, Case
from .processes import attempt, run
from .tools import cached
from .waiting import until

# 4.18 stalls writes for its first 15 s.
PACKAGE = "seaweedfs=4.09"
BUCKET, ACCESS_KEY, SECRET_KEY = "katomic", "katomic-test", "katomic-test-secret"
# Its volumes are sparse, and hold up to 256 GiB.
FLAGS = f"""-dir=seaweedfs -ip={HOST} -ip.bind={HOST} -master.telemetry=false -master.peers=none -volume.max=64
    -master.volumeSizeLimitMB=4096 -volume.minFreeSpace=256MiB -s3 -s3.config=s3.json -s3.iam=false -s3.port.iceberg=0
    -s3.localSocket=s3.sock -filer.localSocket=filer.sock"""


def program() -> str:
    install = ["micromamba", "create", "-q", "-y", "-c", "conda-forge", PACKAGE, "-p"]
    return shutil.which("weed") or str(cached("seaweedfs", PACKAGE, lambda to: run(*install, to)) / "bin/weed")


class Store:
    """Runs the server, and puts its keys into the environment of all later processes."""

    def __init__(self, case: Case) -> None:
        ports = case.ports(8)
        names = [f"-{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        # Without the right to create buckets, a write to a missing bucket fails as it does at AWS.
        rights, keys = [f"Admin:{BUCKET}", "Read", "Write", "List"], {"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}
        identity = {"name": "katomic", "actions": rights, "credentials": [keys]}
        (case.home / "s3.json").write_text(json.dumps({"identities": [identity]}))
        (case.home / "seaweedfs").mkdir()
        case.callback(shutil.rmtree, case.home / "seaweedfs")
        command = [program(), "server", *FLAGS.split(), *map("{}={}".format, names, ports, strict=True)]
        # It would take AWS_* variables as one more identity.
        self.process = case.spawn("weed", command, env={"HOME": str(case.home)})
        self.endpoint, self.bucket, self.pid = f"http://{HOST}:{ports[0]}", BUCKET, self.process.child.pid
        until("SeaweedFS takes an object", self.is_ready, 120, 0.2)
        os.environ |= {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}

    def send(self, method: str, path: str, body: str = "") -> bool:
        curl = f"curl -fs --noproxy * -m 10 --aws-sigv4 aws:amz:us-east-1:s3 -u {ACCESS_KEY}:{SECRET_KEY} -X {method}"
        # curl before 8.1 does not add the hash of the body itself.
        headers = ["-H", f"x-amz-content-sha256: {hashlib.sha256(body.encode()).hexdigest()}"]
        headers += ["-H", "Content-Type: application/octet-stream"]
        return attempt(*curl.split(), *headers, "--data-binary", body, f"{self.endpoint}/{path}").returncode == 0

    def is_ready(self) -> bool:
        self.process.check_running()
        self.send("PUT", BUCKET)
        return self.send("PUT", f"{BUCKET}/ready", "ready") and self.send("DELETE", f"{BUCKET}/ready")

    def url(self, prefix: str) -> str:
        return f"s3://{BUCKET}/{prefix}"

    def settings(self, prefix: str) -> list[str]:
        """Returns a node's settings for this store, with tiered storage on."""
        own = f"url={self.url(prefix)}", f"endpoint={self.endpoint}", "credentials.source=environment"
        return [*(f"katomic.store.{setting}" for setting in own), "remote.log.storage.system.enable=true"]
