"""The procedures of docs/operations/procedures.md."""
