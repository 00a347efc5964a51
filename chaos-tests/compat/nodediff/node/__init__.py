"""What runs inside the namespaces of one node."""
