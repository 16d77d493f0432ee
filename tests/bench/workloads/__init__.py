"""The functions that measure a system. `bench.table` gives them their names."""
