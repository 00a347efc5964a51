//! Runs local clusters inside a user namespace or a container.
