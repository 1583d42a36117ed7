"""Stand-ins for the parts of Kubernetes that run on nodes."""
