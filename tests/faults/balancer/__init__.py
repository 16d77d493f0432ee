"""The balancer moves replicas by itself when brokers are added, lost or marked for draining."""
