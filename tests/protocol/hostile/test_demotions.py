"""A tenant's small requests get no healthy broker demoted (P-24, X-20)."""
