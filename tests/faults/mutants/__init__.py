"""Mutation tests: the simulator or the history verifier must detect each deliberately injected bug."""
