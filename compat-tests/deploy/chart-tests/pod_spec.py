"""Reads a container's variables and command as a kubelet does."""

import base64
import re

from control_plane import ControlPlane, Object
from harness import ROOT


def image_variables(dockerfile: str = (ROOT / "docker/Dockerfile").read_text()) -> dict[str, str]:
    return dict(re.findall(r"(KATOMIC_\w+)=(\S+)", dockerfile.partition("FROM scratch")[2]))


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\(([^)]+)\)", lambda it: variables.get(it[1], it[0]) if it[1] else "$", text)


def secret(api: ControlPlane, name: str) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in api.call("GET", f"secrets/{name}")["data"].items()}


def variables_of(api: ControlPlane, metadata: Object, container: Object) -> dict[str, str]:
    variables: dict[str, str] = {}
    for source in container.get("envFrom", []):
        variables |= secret(api, source["secretRef"]["name"])
    for variable in container.get("env", []):
        match variable.get("valueFrom"):
            case None:
                value = expand(variable.get("value", ""), variables)
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = secret(api, name)[key]
            case other:
                field, *label = other["fieldRef"]["fieldPath"].removeprefix("metadata.").split("'")
                value = metadata["labels"].get(label[0], "") if label else metadata[field]
        variables[variable["name"]] = value
    return variables


def command_of(container: Object, variables: dict[str, str]) -> list[str]:
    if "command" not in container:
        return ["/usr/bin/katomic", "serve"]
    return [expand(word, variables) for word in container["command"] + container["args"]]
