from pytest import fixture, mark, param
from relayed import Outbox, newest_programs


@fixture(params=["debian", param("newest", marks=[mark.long, mark.needs("micromamba")])])
def programs(case, request):
    return newest_programs(case) if request.param == "newest" else None


@fixture
def outbox(case, programs):
    """Debezium's table with its publication, after `relay init`."""
    return Outbox(case, programs).create()
