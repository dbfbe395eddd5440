"""Starts a node whose link copies from the cluster, and looks at the link on that node's page."""

import os
import subprocess
from pathlib import Path

from browser import WAIT_SECONDS, Browser
from harness import Node, admin_page, until


def check_link(page: Browser, directory: Path, pictures: Path, source: str) -> None:
    program, port = os.environ["KATOMIC_BIN"], int(os.environ["LINK_PORT"])
    node = Node(program, 1, directory / "linked", (f"127.0.0.1:{port + offset}" for offset in range(3)))
    node.settings = [f"katomic.link.bootstrap.servers={source}"]
    node.start()

    def link(*words: str) -> None:
        subprocess.run([program, "link", "--admin-addr", node.admin, *words], stdout=subprocess.DEVNULL, check=True)

    try:
        until("the linked node is ready", lambda: admin_page(node.admin, "/v1/status/ready", 2), WAIT_SECONDS, 0.1)
        link("create", "--topics", "orders|invoices", "--groups", "billing|<img.*")
        page.open(f"http://{node.admin}/")
        page.expect("copying\torders|invoices\tbilling|<img.*\t5", 'the group "billing" has members')
        page.picture(pictures / "link.png")
        link("promote", "--force")
        page.expect("promoted\torders|invoices", absent=("No promotion yet",))
    finally:
        assert node.process
        node.process.kill()
        node.process.wait()
