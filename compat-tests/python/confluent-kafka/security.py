"""TLS and SASL settings from the variables that security/clients/README.md lists. Without them there are none."""

from collections.abc import Mapping
from os import environ


def settings(given: Mapping[str, str]) -> dict[str, str]:
    if "COMPAT_TLS_CA" not in given:
        return {}
    config = {"security.protocol": "SSL", "ssl.ca.location": given["COMPAT_TLS_CA"]}
    if keystore := given.get("COMPAT_TLS_KEYSTORE"):
        config |= {"ssl.certificate.location": keystore, "ssl.key.location": keystore}
    if not (mechanism := given.get("COMPAT_SASL_MECHANISM")):
        return config
    config |= {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism}
    user, password = given["COMPAT_SASL_USER"], given["COMPAT_SASL_PASSWORD"]
    if mechanism != "OAUTHBEARER":
        return config | {"sasl.username": user, "sasl.password": password}
    return config | {
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": given["COMPAT_TOKEN_URL"],
        "sasl.oauthbearer.client.id": user,
        "sasl.oauthbearer.client.secret": password,
    }


SECURITY = settings(environ)
