"""Checks a node's HTTP listener with requests that schemathesis generates from docs/openapi.yaml."""

from harness import HTTP, ROOT, Node, page, run, tools
from pytest import mark


@mark.stage("openapi", examples=(300, 5), seed=2, shows="The responses to generated requests match openapi.yaml.")
@mark.extended
def test_the_responses_match_the_file(case, size):
    program = tools.python(ROOT / "compat-tests/operations/openapi").with_name("schemathesis")
    node = Node(case, [HTTP]).start()
    case.wait("the listener", lambda: page(node.http, "/status/ready") is not None)
    node.cli("topic", "create", "orders", "--partitions", 3)
    node.cli("group", "config", "shop", "katomic.share.acks=atomic")
    # A schema cannot express every rule: a well-formed request may reuse a key, or give a value in two forms.
    flags = f"--max-examples {size.examples} --seed {size.seed} --checks all --exclude-checks positive_data_acceptance"
    run(program, "run", ROOT / "docs/openapi.yaml", "--url", f"http://{node.http}", *flags.split())
    node.process.forbid("the node has logged an error", "ERROR")
