"""Prints Pydantic's schemas of a model, a wider one and a narrower one, for each kind of change."""

import json
from typing import Annotated, Any

from pydantic import Field, create_model


def schema(kind: Any) -> Any:
    return create_model("Order", line=(create_model("Line", value=(kind, ...)), ...)).model_json_schema()


CHANGES: list[list[Any]] = [
    [tuple[str, int], tuple[str, float], tuple[int, int]],
    [list[tuple[int, str]] | None, list[tuple[int, str | None]] | None, list[tuple[int, bool]] | None],
    [Annotated[float, Field(gt=0)], Annotated[float, Field(ge=0)], Annotated[float, Field(gt=1)]],
]
print(json.dumps([[schema(kind) for kind in change] for change in CHANGES]))
