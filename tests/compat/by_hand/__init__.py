"""Requests made field by field, for what no client lets its user choose."""
