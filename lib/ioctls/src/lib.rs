//! The ioctls that faults need. They are the only unsafe code of the product.

pub mod ext4;
pub mod tap;
