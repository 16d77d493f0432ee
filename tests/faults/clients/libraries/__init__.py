"""One program per client library: `PROGRAM BOOTSTRAP ROLE=NAME...` runs each role in a thread, until stdin closes.

NAME is a producer's topic and transactional id, or a member's group. The clients keep all default timeouts.
"""
