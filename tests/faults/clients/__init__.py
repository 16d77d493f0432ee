"""The client matrix: each library, in each role and with its default timeouts, through each fault."""
