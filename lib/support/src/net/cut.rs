use super::{BoxedIo, Listener, Network};
use async_trait::async_trait;
use std::io;

/// A network for tests in which connecting and listening never complete.
#[derive(Debug, Clone, Copy, Default)]
pub struct BlackholeNetwork;

#[async_trait]
impl Network for BlackholeNetwork {
    async fn connect(&self, _: &str) -> io::Result<BoxedIo> {
        std::future::pending().await
    }

    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        std::future::pending().await
    }
}
