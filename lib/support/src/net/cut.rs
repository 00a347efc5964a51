use super::{BoxedIo, Listener, Network};
use async_trait::async_trait;
use std::io;

/// A network for tests in which connecting and listening never complete.
#[derive(Debug, Clone, Copy, Default)]
pub struct CutNetwork;

#[async_trait]
impl Network for CutNetwork {
    async fn connect(&self, _: &str) -> io::Result<BoxedIo> {
        std::future::pending().await
    }

    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        std::future::pending().await
    }
}
