"""Sends the same requests to two Kubernetes API servers, and counts the responses that are alike."""
