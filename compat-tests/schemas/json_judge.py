"""jsonschema judges validity, and searches for a value that only the writer accepts. jsonsubschema judges draft 4."""

import contextlib
import io
import json
import signal
from random import Random
from typing import Any

from json_pairs import DRAFTS, Generator, subschemas, value
from jsonschema import SchemaError
from jsonschema.validators import validator_for
from jsonsubschema import isSubschema
from verdicts import Pair, Tally, Verdict, katomic, outcome_of

VALUES = 60
# Where jsonsubschema disagrees, a longer search decides.
VALUES_IN_DISPUTE = 2000
JUDGE_SECONDS = 0.5
# For a limit, the other keywords from which jsonsubschema can derive it.
IMPLIED_BY = {
    "minLength": {"pattern"},
    "minProperties": {"required"},
    "maxProperties": {"additionalProperties"},
    "minimum": {"multipleOf"},
    "maximum": {"multipleOf"},
    "uniqueItems": {"additionalItems"},
}


def error_of(text: str) -> str | None:
    schema = json.loads(text)
    try:
        validator_for(schema).check_schema(schema)
    except SchemaError as error:
        return str(error.message)
    return None


def witness(random: Random, old: Any, new: Any, tries: int) -> str | None:
    """Returns a value that fits only the old schema."""
    writer, reader = validator_for(old)(old), validator_for(new)(new)
    tried = set()
    for guide in random.choices([old, old, old, new], k=tries):
        found = value(random, guide, guide)
        if repr(found) not in tried and not reader.is_valid(found) and writer.is_valid(found):
            return json.dumps(found)
        tried.add(repr(found))
    return None


def lenient_rule(pair: Pair, found: str) -> str | None:
    """Returns the rule of the manual under which the value does not tell the schemas apart."""
    old, new = map(json.loads, pair)
    for part in subschemas(new):
        defaults = [name for name, one in part.get("properties", {}).items() if "default" in one]
        part["required"] = [name for name in part.get("required", []) if name not in defaults]
    if validator_for(new)(new).is_valid(json.loads(found)):
        return "A property with a `default` may become required"
    old, new = json.loads(json.dumps([old, new]).replace('"oneOf"', '"anyOf"'))
    if validator_for(new)(new).is_valid(json.loads(found)) or not validator_for(old)(old).is_valid(json.loads(found)):
        return "`oneOf` is compared like `anyOf`"
    return None


def has_empty_part(random: Random, root: Any) -> bool:
    """Whether no value is found for some subschema."""
    parts = [validator_for(root)(root).evolve(schema=part) for part in subschemas(root)]
    return not all(any(part.is_valid(value(random, part.schema, root)) for _ in range(500)) for part in parts)


def strict_rule(random: Random, old: Any, findings: list[list[str]]) -> str | None:
    """Returns the rule of the manual under which a harmless change is refused."""
    rule, path = findings[-1]
    if path.endswith("/pattern") or "/patternProperties/" in path:
        return "Patterns are compared as text"
    if rule == "NOT_WIDENED":
        return "A `not` of the reader follows only from"
    writer = list(subschemas(old))
    if any(part.keys() & IMPLIED_BY.get(path.rpartition("/")[2], set()) for part in writer):
        return "A limit does not follow from other keywords"
    if has_empty_part(random, old):
        return "Keywords are not combined"
    if any(rule == "MISSING_UNION_BRANCH" for rule, _ in findings) or any("oneOf" in part for part in writer):
        return "Branches are not combined"
    return None


def is_subschema(pair: Pair) -> bool | None:
    def give_up(*_: object) -> None:
        raise TimeoutError

    signal.signal(signal.SIGVTALRM, give_up)
    signal.setitimer(signal.ITIMER_VIRTUAL, JUDGE_SECONDS)
    try:
        # It raises many kinds of exception for what it does not support.
        with contextlib.suppress(Exception, SystemExit), contextlib.redirect_stdout(io.StringIO()):
            return bool(isSubschema(*map(json.loads, pair)))
        return None
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)


def compare(random: Random, pair: Pair, ours: Verdict, tally: Tally) -> None:
    old, new = map(json.loads, pair)
    compatible, is_judged = not ours["findings"], old["$schema"] == DRAFTS[4]
    theirs = is_subschema(pair) if is_judged else None
    found = witness(random, old, new, VALUES_IN_DISPUTE if theirs == (not compatible) else VALUES)
    rule = lenient_rule(pair, found) if found else None
    if compatible:
        tally.check("values", not found, "compatible", *pair, found, rule=rule)
    else:
        tally.count("values", "agrees, incompatible" if found else "none found for an incompatible pair")
    if theirs is None:
        tally.count("jsonsubschema", "gives no verdict" if is_judged else "does not know the draft")
    elif theirs and not compatible and found:
        tally.count("jsonsubschema", "differs, and a value proves it wrong")
    elif compatible and not theirs and not found:
        tally.count("jsonsubschema", f"refuses, but none of {VALUES_IN_DISPUTE} values supports it")
    else:
        if not compatible:
            rule = strict_rule(random, old, ours["findings"])
        tally.check("jsonsubschema", theirs == compatible, outcome_of(ours), *pair, ours["findings"], rule=rule)


def judge(random: Random, count: int, tally: Tally) -> None:
    pairs = [Generator(random).pair() for _ in range(count)]
    for pair, ours in zip(pairs, katomic("JSON", pairs), strict=True):
        if tally.validity("jsonschema", pair, ours, [error_of(text) for text in pair]):
            compare(random, pair, ours, tally)
