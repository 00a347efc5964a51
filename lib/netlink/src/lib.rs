//! The kernel's network configuration as types.
