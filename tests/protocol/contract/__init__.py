"""Checks the classic group protocol's responses and error codes in every API version."""
