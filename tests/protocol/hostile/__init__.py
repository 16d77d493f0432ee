"""Sends hostile input to real nodes, and checks the responses and the effect on a well-behaved client."""
