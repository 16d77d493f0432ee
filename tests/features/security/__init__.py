"""TLS, SASL, ACLs and quotas."""
