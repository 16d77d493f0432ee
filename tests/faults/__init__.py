"""Clusters under faults and operator procedures, with checks that no acknowledged record is lost."""
