"""The procedures of docs/operations.md."""
