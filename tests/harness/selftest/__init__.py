"""Tests the checkers themselves: each must detect the violations that it exists for."""
