"""Starts a node whose link copies from the cluster, and looks at the link on that node's page."""

import os
from functools import partial
from pathlib import Path

from browser import Browser
from harness import Case, Node, run


def check_link(page: Browser, directory: Path, pictures: Path, source: str) -> None:
    with Case(os.environ["KATOMIC_BIN"], directory) as case:
        node = Node(case, [f"katomic.link.bootstrap.servers={source}"], name="linked").start()
        link = partial(run, case.binary, "link", "--admin-addr", node.admin)
        link("create", "--topics", "orders|invoices", "--groups", "billing|<img.*")
        page.open(f"http://{node.admin}/")
        page.expect("copying\torders|invoices\tbilling|<img.*\t5", 'the group "billing" has members')
        page.picture(pictures / "link.png")
        link("promote", "--force")
        page.expect("promoted\torders|invoices", absent=("No promotion yet",))
