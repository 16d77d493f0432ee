"""The Helm chart, on a real Kubernetes control plane, with its containers run as local processes."""
