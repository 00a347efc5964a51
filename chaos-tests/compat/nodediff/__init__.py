"""Runs the same scenarios on a kubelet and on the node agent, and compares what they do."""
