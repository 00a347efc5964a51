//! Replaces the operating system's clocks and randomness for the thread of a simulation.
//!
//! Our own code takes both from `support::Env` and tokio, but libraries don't. h2 forgets a reset stream
//! after a time that it measures with `std::time::Instant`. tokio starts the paused clock of a restarted host
//! at the real time. Hash maps and the jitter of retries are seeded by the operating system. So the load of
//! the machine changes a run, unless the thread can't see the real clock at all.
//!
//! A program that links this crate calls the `clock_gettime` and `getrandom` below instead of the C
//! library's. Outside of [`isolated`], they pass every call on. System calls that bypass the C library aren't
//! replaced; AWS-LC makes those for keys and signatures.
//!
//! Only simulations link this crate. `cargo xtask verify` fails if the product does.

// This crate implements and tests the clocks that everybody else must not use.
#![allow(clippy::disallowed_methods)]

use libc::{c_int, c_uint, c_void, clockid_t, size_t, ssize_t, timespec};
use std::cell::Cell;
use std::ffi::CStr;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

/// What all clocks show at the beginning: 2026-01-01T00:00:00Z, like the wall clock of `support::sim`.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// The thread's stack size. It is large because unoptimised futures are.
const STACK: usize = 64 << 20;

thread_local! {
    /// The simulated time since [`EPOCH`]. `None` on threads that see the real clocks.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The state of the generator. `None` on threads that get real randomness.
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs `work` on a new thread whose clocks move only with [`set_elapsed`], and whose randomness follows from
/// `seed`. The thread is new because libraries keep random state per thread.
///
/// # Panics
/// When `work` does, or the program was linked so that the real clock is still visible.
pub fn isolated<T: Send>(seed: u64, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .stack_size(STACK)
            .spawn_scoped(scope, || {
                ELAPSED.set(Some(Duration::ZERO));
                RANDOM.set(Some(seed));
                let now = SystemTime::now();
                assert_eq!(now, SystemTime::UNIX_EPOCH + EPOCH, "the clock isn't replaced");
                work()
            });
        let ended = thread.expect("a thread can be started").join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Sets the clocks of this thread. Does nothing outside of [`isolated`].
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(ELAPSED.get().map(|before| before.max(elapsed)));
}

/// Runs `work` while the clocks of this thread show an earlier time.
///
/// # Panics
/// Outside of [`isolated`], or if less than `by` has elapsed.
pub fn earlier(by: Duration, work: impl FnOnce()) {
    let elapsed = ELAPSED.get().expect("the thread is isolated");
    ELAPSED.set(Some(elapsed - by));
    work();
    ELAPSED.set(Some(elapsed));
}

/// The CPU time that this process has used.
///
/// # Panics
/// Inside of [`isolated`], which has no real clocks.
pub fn process_cpu_time() -> Duration {
    assert!(ELAPSED.get().is_none(), "the thread is isolated");
    let mut time = timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `time` is valid for writes.
    let status = unsafe { clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time) };
    assert_eq!(status, 0, "failed to read the CPU time");
    Duration::from_secs(time.tv_sec.cast_unsigned()) + Duration::from_nanos(time.tv_nsec.cast_unsigned())
}

/// See `clock_gettime(2)`.
///
/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    type Real = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
    static REAL: OnceLock<Real> = OnceLock::new();
    let Some(elapsed) = ELAPSED.get() else {
        // SAFETY: the C library's function of this name has this signature.
        let real = REAL.get_or_init(|| unsafe { std::mem::transmute::<_, Real>(next(c"clock_gettime")) });
        // SAFETY: the caller has met the conditions of the real function.
        return unsafe { real(clock, time) };
    };
    let now = EPOCH + elapsed;
    // SAFETY: the caller promises that `time` is valid for writes.
    unsafe {
        (*time).tv_sec = now.as_secs().cast_signed();
        (*time).tv_nsec = now.subsec_nanos().into();
    }
    0
}

/// See `getrandom(2)`.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    let Some(mut state) = RANDOM.get() else {
        // SAFETY: the caller has met the conditions of the system call.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as ssize_t;
    };
    for offset in 0..length {
        // SAFETY: `offset` is less than `length`.
        unsafe { buffer.cast::<u8>().add(offset).write(next_byte(&mut state)) };
    }
    RANDOM.set(Some(state));
    length.cast_signed()
}

/// Looks up the C library's function that this crate's function of the same name overrides.
fn next(name: &CStr) -> *mut c_void {
    // SAFETY: `name` ends with a zero byte.
    let address = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
    assert!(!address.is_null(), "the C library has no {name:?}");
    address
}

/// The highest byte of a linear congruential generator with Knuth's constants.
fn next_byte(state: &mut u64) -> u8 {
    *state = state
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    state.to_be_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::{isolated, set_elapsed};
    use std::hash::{BuildHasher as _, RandomState};
    use std::time::{Duration, Instant};

    #[test]
    fn the_clock_moves_only_when_it_is_set() {
        isolated(1, || {
            let began = Instant::now();
            std::thread::sleep(Duration::from_millis(2));
            assert_eq!(began.elapsed(), Duration::ZERO);
            set_elapsed(Duration::from_secs(7));
            assert_eq!(began.elapsed(), Duration::from_secs(7));
        });
    }

    #[test]
    fn the_seed_determines_the_order_of_hash_maps() {
        let hash = |seed| isolated(seed, || RandomState::new().hash_one(0));
        assert_eq!(hash(1), hash(1));
        assert_ne!(hash(1), hash(2));
    }

    #[test]
    fn other_threads_keep_the_real_clock_and_real_randomness() {
        let began = Instant::now();
        std::thread::sleep(Duration::from_millis(2));
        assert_ne!(began.elapsed(), Duration::ZERO);
        let hash = || {
            std::thread::spawn(|| RandomState::new().hash_one(0))
                .join()
                .unwrap()
        };
        assert_ne!(hash(), hash());
    }
}
