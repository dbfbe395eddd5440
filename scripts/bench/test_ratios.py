"""Tests the picture of all ratios to Kafka."""

import html
import re

import ratios
from pytest import mark, raises

pytestmark = [mark.stage("checkers"), mark.gate]

TABLES = """## One node

| measurement | Katomic | compared with | ratio |
|---|---|---|---|
| commit p50, ms | 1 | Kafka: 4 | 0.25 (0.20 to 0.50) |
| commit p50, ms | 1 | floor: 0.5 | 2.00 (1.00 to 3.00) |
| produce, MB/s | 100 | Kafka: 200 | 0.50 |

### Readers

| measurement | Katomic | Kafka | ratio |
|---|---|---|---|
| a small write alone, ms | 3 | 7 |  |
| latency, ms | 8 | 4 | 2.00 |
"""


def test_only_ratios_to_kafka_are_read_and_a_loss_is_below_one_in_any_unit():
    assert [(it.section, it.title, it.advantages()) for it in ratios.of_page(TABLES)] == [
        ("One node", "commit p50, ms", [4, 5, 2]),
        ("One node", "produce, MB/s", [0.5]),
        ("Readers", "latency, ms", [0.5]),
    ]


def test_a_title_without_a_known_unit_is_refused():
    with raises(ValueError, match="whether more is better"):
        ratios.Ratio("One node", "elections", (2,)).advantages()


def test_the_picture_has_every_ratio_of_the_page():
    picture = (ratios.PAGE.parent / "benchmarks/ratios.svg").read_text()
    drawn = [html.unescape(text) for text in re.findall(r">([^<]+: [\d.]+ times)</text>", picture)]
    wanted = [it.label() for it in ratios.of_page(ratios.PAGE.read_text())]
    assert len(wanted) > 30 and drawn == wanted, "run scripts/bench.sh --redraw"
