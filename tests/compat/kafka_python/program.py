"""The process in which one version of kafka-python runs: a check by name in, its failure out."""

import json
import logging
import os
import pkgutil
import sys
import traceback


def main() -> None:
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # What a client prints must not stand among the answers.
    logging.basicConfig(level=logging.WARNING)
    for line in sys.stdin:
        error = None
        try:
            pkgutil.resolve_name(json.loads(line)["check"])(sys.argv[1])
        except Exception:  # A check may fail in any way.
            error = traceback.format_exc()
        answers.write(json.dumps({"error": error}) + "\n")
        answers.flush()


if __name__ == "__main__":
    main()
