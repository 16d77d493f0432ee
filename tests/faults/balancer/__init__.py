"""The balancer: growing, repairing and draining a cluster with no command but the intent."""
