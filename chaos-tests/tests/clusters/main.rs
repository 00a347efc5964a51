//! Simulations of whole clusters.

mod custom_resources;
mod whole_plane;
