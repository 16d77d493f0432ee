"""Tests kafka-python 2.x and 3.x, two largely different pure-Python implementations of the protocol.

Both install as the package `kafka`, so each runs in its own process (`program.py`). A test runs with both versions
unless its `versions` marker selects one.
"""
