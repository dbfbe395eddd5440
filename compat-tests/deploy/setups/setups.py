"""The set-ups. Each starts as its users start it, and is then checked for what its files ask for."""

import re
from collections.abc import Callable
from pathlib import Path

from checks import (
    TOPIC,
    await_line,
    commits_a_transaction,
    from_outside,
    has_no_http_ports,
    registers_a_schema,
    scram,
    shows,
    uses_the_proxy,
)
from compose import Compose
from containers import WITHIN_SECONDS, Runtime, Spec, copy, shell, until
from helm import helm, helm_mistakes, helm_sasl
from modules import (
    quarkus,
    quarkus_application,
    testcontainers_go,
    testcontainers_java,
    testcontainers_node,
    testcontainers_python,
)

HERE = Path(__file__).parent


def no_arguments(runtime: Runtime) -> None:
    broker = runtime.create(Spec("redpanda", ports={9092: 9092}))
    broker.start()
    await_line(broker, "Successfully started Redpanda!")
    commits_a_transaction("localhost:9092")
    shows(broker, "rpk topic list", f"^{TOPIC} ")
    registers_a_schema(broker)
    uses_the_proxy(broker)


def curl_check(runtime: Runtime) -> None:
    broker = Compose(runtime, "curl-check").up()["redpanda"]
    commits_a_transaction()
    registers_a_schema(broker)
    uses_the_proxy(broker)
    assert from_outside("http://localhost:8081/subjects") == [f"{TOPIC}-value"]
    assert TOPIC in from_outside("http://localhost:8082/topics")


def rpk_check(runtime: Runtime) -> None:
    compose = Compose(runtime, "rpk-check")
    broker = compose.up()["redpanda"]
    commits_a_transaction()
    shows(broker, "id -un; ls /var/lib/redpanda/data", "^redpanda$", "^node.json$")
    registers_a_schema(broker)
    broker.stop()
    assert broker.wait(timeout=WITHIN_SECONDS)["StatusCode"] == 0
    broker.start()
    compose.settle("redpanda")
    shows(broker, f"rpk topic consume {TOPIC} -n 1", '"value": "committed"')
    shows(broker, "rpk registry schema get --id 1 --print-schema", '^"string"$')


def own_entrypoint(runtime: Runtime) -> None:
    broker = Compose(runtime, "own-entrypoint").up()["kafka"]
    commits_a_transaction()
    assert shell(broker, r"rpk topic consume greetings -o :end -f '%k=%v\n'") == "en=hello\nfr=bonjour\n"


def three_brokers(runtime: Runtime) -> None:
    first, second, third = brokers = list(Compose(runtime, "three-brokers").up().values())
    # A broker is in the list of replicas once it votes.
    shell(second, f"rpk topic create {TOPIC} -r 3")
    until("all three vote", lambda: re.search(rf"{TOPIC} +1 +3", shell(third, "rpk topic list")), *brokers)
    shows(third, "rpk cluster info", *(rf"^\d+\*? +redpanda-{n} +9092$" for n in range(3)))
    shows(first, "rpk cluster health -e", r"All nodes: +\[\d+ \d+ \d+\]")
    registers_a_schema(first)
    first.stop()
    commits_a_transaction("localhost:29092,localhost:39092")
    shows(third, "rpk registry subject list -X registry.hosts=redpanda-1:28081", f"^{TOPIC}-value$")
    uses_the_proxy(third, "http://redpanda-2:8082")
    until("the stopped broker is reported", lambda: third.exec_run(["rpk", "cluster", "health"])[0] == 10, third)


def init_job(runtime: Runtime) -> None:
    broker = Compose(runtime, "init-job").up()["redpanda"]
    shows(broker, "rpk topic list", "^customers +2 ", "^orders +4 ", "^payments +4 ")
    shows(broker, "rpk cluster config get auto_create_topics_enabled", "^false$")
    shows(broker, "rpk topic describe orders", "^retention.ms +-1 ")
    shows(broker, "rpk topic describe payments", "^retention.ms +86400000 +DYNAMIC_TOPIC_CONFIG")
    shows(broker, "rpk topic describe customers", "^cleanup.policy +compact ")
    shell(broker, f"rpk topic create {TOPIC}")
    commits_a_transaction()


def sasl(runtime: Runtime) -> None:
    broker = Compose(runtime, "sasl").up()["redpanda"]
    commits_a_transaction(settings=scram("app", "app-password", bits=512))
    topics = shell(broker, "rpk topic list --user app --password app-password --sasl-mechanism SCRAM-SHA-512")
    assert TOPIC in topics and "secret" not in topics, topics
    shows(broker, "! rpk topic list", "secured")
    shows(broker, "! rpk security user list", "superuser")
    has_no_http_ports(broker)


def mounted_file(runtime: Runtime) -> None:
    broker = Compose(runtime, "mounted-file").up()["broker"]
    shows(broker, "rpk cluster info", r"^7\* +broker +9093 +east$")
    shell(broker, f"rpk topic create {TOPIC}")
    shows(broker, f"rpk topic describe {TOPIC}", "^PARTITIONS +3$", "^cleanup.policy +compact ")
    commits_a_transaction()
    has_no_http_ports(broker)


def entry_script(runtime: Runtime) -> None:
    broker = Compose(runtime, "entry-script").up()["redpanda"]
    shows(broker, "redpanda --version; /opt/redpanda/bin/redpanda --version; /opt/redpanda/bin/rpk version", "^rpk ")
    shows(broker, "rpk cluster config get auto_create_topics_enabled", "^false$")
    shell(broker, f"rpk topic create {TOPIC}")
    commits_a_transaction()
    broker.stop()
    assert broker.wait(timeout=WITHIN_SECONDS)["StatusCode"] == 0


def quickstart(runtime: Runtime) -> None:
    last, login = Compose(runtime, "quickstart").up()["redpanda-2"], "-X user=chief -X pass=pw"
    health = ["rpk", "cluster", "health", *login.split()]
    until("all three are members", lambda: re.search(rb"All nodes: +\[\d+ \d+ \d+\]", last.exec_run(health)[1]), last)
    shows(last, f"rpk topic list {login}; rpk registry subject list {login}", "^orders ", "^order$")
    commits_a_transaction(settings=scram("chief", "pw"))


def testcontainers_dotnet(runtime: Runtime) -> None:
    """Replays the module's steps."""
    command = ["until [ -f /start.sh ]; do sleep 0.1; done; /start.sh"]
    broker = runtime.create(Spec("redpanda", ["/bin/sh", "-c"], command, ports={9092: 19092, 8081: 8081}))
    broker.start()
    copy(broker, HERE / "modules/dotnet.sh", "/start.sh", 0o755)
    await_line(broker, "Started Kafka API server")
    commits_a_transaction()
    assert from_outside("http://localhost:8081/subjects") == []


ENGINE_ONLY = {"quarkus-application"}
# The slowest come first.
SETUPS: dict[str, Callable[[Runtime], None]] = {
    setup.__name__.replace("_", "-"): setup
    for setup in (
        quarkus_application,
        helm,
        helm_sasl,
        testcontainers_java,
        testcontainers_go,
        quarkus,
        testcontainers_node,
        quickstart,
        helm_mistakes,
        three_brokers,
        no_arguments,
        curl_check,
        rpk_check,
        own_entrypoint,
        init_job,
        sasl,
        mounted_file,
        entry_script,
        testcontainers_dotnet,
        testcontainers_python,
    )
}
