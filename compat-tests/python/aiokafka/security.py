"""TLS and SCRAM settings from the variables that security/clients/README.md lists. Without them there are none."""

import ssl
from collections.abc import Mapping
from os import environ


def settings(given: Mapping[str, str]) -> dict[str, object]:
    if "COMPAT_TLS_CA" not in given:
        return {}
    return {
        "security_protocol": "SASL_SSL",
        "ssl_context": ssl.create_default_context(cafile=given["COMPAT_TLS_CA"]),
        "sasl_mechanism": given["COMPAT_SASL_MECHANISM"],
        "sasl_plain_username": given["COMPAT_SASL_USER"],
        "sasl_plain_password": given["COMPAT_SASL_PASSWORD"],
    }


SECURITY = settings(environ)
