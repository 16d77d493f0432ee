"""The helper process for one kafka-python version. Reads test names from stdin and writes results to stdout."""

import json
import logging
import os
import pkgutil
import sys
import traceback


def main() -> None:
    responses = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # Keep the client's output out of the JSON responses.
    logging.basicConfig(level=logging.WARNING)
    for line in sys.stdin:
        error = None
        try:
            pkgutil.resolve_name(json.loads(line)["check"])(sys.argv[1])
        except Exception:  # Report any failure to the parent process.
            error = traceback.format_exc()
        responses.write(json.dumps({"error": error}) + "\n")
        responses.flush()


if __name__ == "__main__":
    main()
