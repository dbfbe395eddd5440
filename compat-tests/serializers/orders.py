"""Two versions of an order's schema in each format. Each has a reference to the schema of a customer."""

import base64
import json
from pathlib import Path
from typing import Any

from grpc_tools import protoc

FORMATS = ["AVRO", "JSON", "PROTOBUF"]


def avro(version: int) -> dict[str, str]:
    def record(name: str, fields: list[Any]) -> str:
        return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})

    fields = [{"name": "id", "type": "int"}, {"name": "customer", "type": "shop.Customer"}]
    note = [{"name": "note", "type": "string", "default": ""}] * (version - 1)
    customer = record("Customer", [{"name": "name", "type": "string"}])
    return {"schema": record("Order", fields + note), "reference": "shop.Customer", "referenced": customer}


def json_schema(version: int) -> dict[str, str]:
    def closed(name: str, properties: dict[str, Any]) -> dict[str, Any]:
        return {"title": name, "type": "object", "properties": properties, "additionalProperties": False}

    properties = {"id": {"type": "integer"}, "customer": {"$ref": "customer.json"}}
    order = closed("Order", properties | ({"note": {"type": "string"}} if version > 1 else {}))
    customer = {"$id": "customer.json"} | closed("Customer", {"name": {"type": "string"}})
    return {"schema": json.dumps(order), "reference": "customer.json", "referenced": json.dumps(customer)}


def protobuf(version: int, folder: Path) -> dict[str, str]:
    head, note = 'syntax = "proto3";\npackage shop;\n', "optional string note = 3; " * (version - 1)
    customer = head + "message Customer { string name = 1; }\n"
    order = head + f'import "customer.proto";\nmessage Order {{ int32 id = 1; Customer customer = 2; {note}}}\n'
    order += "message Stock { map<string, int64> by_item = 1; oneof place { string shelf = 2; int32 bay = 3; } }\n"
    (folder / "customer.proto").write_text(customer)
    (folder / "order.proto").write_text(order)
    if protoc.main(["protoc", f"-I{folder}", f"-o{folder}/set", "--include_imports", "order.proto"]):
        raise RuntimeError("protoc failed")
    descriptors = base64.b64encode((folder / "set").read_bytes()).decode()
    return {"schema": order, "reference": "customer.proto", "referenced": customer, "descriptors": descriptors}


def schemas(version: int, folder: Path) -> dict[str, dict[str, str]]:
    return dict(zip(FORMATS, [avro(version), json_schema(version), protobuf(version, folder)], strict=True))


def order(version: int, writer: str) -> dict[str, Any]:
    return {"id": version, "customer": {"name": writer}} | ({"note": "größer"} if version > 1 else {})
