"""Queries a node's HTTP listener for readiness and metrics."""

import http.client
import ssl

#: Set by programs whose nodes serve HTTPS.
TLS: ssl.SSLContext | None = None


def get(address: tuple[str, int], path: str, limit_s: float = 1.0) -> tuple[int, str] | None:
    """Returns the HTTP status and body, or None if the node does not respond."""
    if TLS:
        connection = http.client.HTTPSConnection(*address, timeout=limit_s, context=TLS)
    else:
        connection = http.client.HTTPConnection(*address, timeout=limit_s)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def is_ready(address: tuple[str, int]) -> bool:
    """Returns whether `/readyz` responds with HTTP 200."""
    response = get(address, "/readyz")
    return response is not None and response[0] == 200


def is_serving(address: tuple[str, int]) -> bool:
    """Returns whether the node serves requests, even if it has not caught up yet."""
    response = get(address, "/readyz?serving")
    return response is not None and response[0] == 200


def metric(address: tuple[str, int], name: str) -> float | None:
    """Returns the sum of a metric over all label values, or None if it is unavailable."""
    response = get(address, "/metrics")
    if response is None or response[0] != 200:
        return None
    values = [
        float(line.rsplit(" ", 1)[1])
        for line in response[1].splitlines()
        if line.startswith(name) and line[len(name) : len(name) + 1] in (" ", "{")
    ]
    return sum(values) if values else None


ACTIVE_CONTROLLER = "kafka_controller_kafkacontroller_activecontrollercount"
ACTIVATIONS = "kafka_controller_kafkacontroller_newactivecontrollers_total"
FENCINGS = "ottla_controller_broker_fencings_total"
