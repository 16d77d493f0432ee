"""One suite for each feature of the server and its tools."""
