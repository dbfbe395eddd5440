"""The harness of all checks that Cargo does not run (docs/internals/testing.md).

These names need only the standard library.
"""

from .case import HOST, Case, addresses
from .nodes import HTTP, LOCAL, REGISTRY, Cluster, Node, page, request
from .processes import COMPAT, ROOT, Process, attempt, run, shell
from .waiting import Failure, expect, retry, say, until

__all__ = ["COMPAT", "HOST", "HTTP", "LOCAL", "REGISTRY", "ROOT", "Case", "Cluster", "Failure", "Node", "Process"]
__all__ += ["addresses", "attempt", "expect", "page", "request", "retry", "run", "say", "shell", "until"]
