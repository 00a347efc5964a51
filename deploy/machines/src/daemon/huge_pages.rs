//! Gives a server transparent huge pages (THP) only while its heap is large.
//!
//! The kernel fills the gaps of a sparse heap, which nearly doubles that of an idle server.
//! A large heap has few gaps, and is faster with huge pages.

use super::SmallPages;
use std::time::Duration;

/// Twice the default reservation. The caches of a nearly empty server fill most of that reservation.
const LARGE_KIB: u64 = 512 << 10;
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs `role`. The setting is restored when it ends, because a restart would inherit it.
pub async fn while_large<T>(role: impl Future<Output = T>) -> T {
    let mut role = Box::pin(role);
    let mut pages: Option<SmallPages> = None;
    loop {
        let is_small = std::fs::read_to_string("/proc/self/status").is_ok_and(|status| is_small(&status));
        pages = is_small.then(|| pages.unwrap_or_else(SmallPages::prefer));
        if let Ok(ended) = tokio::time::timeout(INTERVAL, &mut role).await {
            return ended;
        }
    }
}

fn is_small(status: &str) -> bool {
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.is_some_and(|kib| kib < LARGE_KIB)
}

#[cfg(test)]
mod tests {
    use super::is_small;

    #[test]
    fn only_anonymous_memory_counts() {
        assert!(is_small("VmRSS:\t  915160 kB\nRssAnon:\t  262144 kB\n"));
        assert!(!is_small("VmRSS:\t  915160 kB\nRssAnon:\t  862728 kB\n"));
        assert!(!is_small(""));
    }
}
