"""Names topics and groups, so that tests can share a cluster."""

import uuid


def unique(prefix: str) -> str:
    """Returns a new name with the given prefix."""
    return f"{prefix}-{uuid.uuid4().hex[:8]}"
