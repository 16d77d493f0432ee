"""kafka-python, written from the protocol's description alone. Two major versions that share little but the name.

Each runs in a process of its own (`program.py`), since both are the package `kafka`. A test runs with both versions
unless its `versions` marker names one.
"""
