//! Samples the stacks of the threads that use CPU time, in a handler of `SIGPROF`.
//!
//! The handler can interrupt a thread that holds any lock, such as the allocator's or the dynamic loader's. So it only
//! makes system calls: it follows the frame pointers, and sends the addresses to the [`Sampler`] as a datagram.

#![expect(unsafe_code, reason = "nix has no profiling timer, and a handler gets its registers as a raw pointer")]

use std::ffi::{c_int, c_void};
use std::os::unix::net::UnixDatagram;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{io, ptr};

use nix::errno::Errno;
use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, SigmaskHow, Signal, sigaction};
use nix::unistd::Pid;

/// A deeper stack loses its outermost callers.
const DEPTH_MAX: usize = 128;
/// On arm64, the bits above these can hold a signature of the return address.
const ADDRESS_MASK: usize = (1 << 48) - 1;
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(50);

type Word = [u8; size_of::<usize>()];

/// It is never closed, because a late handler would write to whichever file has got the descriptor since.
static CHANNEL: OnceLock<Channel> = OnceLock::new();

struct Channel {
    sender: UnixDatagram,
    receiver: UnixDatagram,
    /// The samples for which the socket had no room.
    lost: AtomicU32,
}

/// Samples until it is dropped. The process has one profiling timer, so only one may exist at a time.
pub struct Sampler(&'static Channel);

impl Sampler {
    /// Takes a sample after each `period` of the process's CPU time.
    pub fn start(period: Duration) -> io::Result<Self> {
        let (sender, receiver) = UnixDatagram::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_read_timeout(Some(RECEIVE_TIMEOUT))?;
        let sampler = Sampler(CHANNEL.get_or_init(|| Channel { sender, receiver, lost: AtomicU32::new(0) }));
        sampler.discard_earlier_samples()?;

        let frame = Frame::default();
        if let Err(error) = Frame::read(Pid::this(), (&raw const frame).expose_provenance()) {
            tracing::warn!(%error, "the CPU profile will have no callers, because process_vm_readv fails");
        }

        // The handler is never removed, because a signal that is still pending would then end the process.
        let action = SigAction::new(SigHandler::SigAction(take_sample), SaFlags::SA_RESTART, SigSet::empty());
        // SAFETY: The handler is async-signal-safe, and the previous one is not used.
        unsafe { sigaction(Signal::SIGPROF, &action) }?;
        set_timer(period)?;
        Ok(sampler)
    }

    /// Waits briefly for a sample. It begins with the program counter, and goes on with the return addresses. After a
    /// function without a frame pointer, these can be arbitrary words of memory.
    pub fn receive(&self) -> io::Result<Option<Vec<usize>>> {
        let mut words = [Word::default(); DEPTH_MAX];
        match self.0.receiver.recv(words.as_flattened_mut()) {
            Ok(bytes) => Ok(Some(words.map(usize::from_ne_bytes)[..bytes / size_of::<Word>()].to_vec())),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stops, and returns the number of samples that were lost because they were not received in time.
    pub fn stop(self) -> u32 {
        self.0.lost.load(Ordering::Relaxed)
    }

    fn discard_earlier_samples(&self) -> io::Result<()> {
        while self.receive()?.is_some() {}
        self.0.lost.store(0, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        if let Err(error) = set_timer(Duration::ZERO) {
            tracing::warn!(%error, "the profiling timer could not be stopped");
        }
    }
}

/// Keeps samples from interrupting a system call that the kernel would not restart.
pub(super) fn without_samples<T>(call: impl FnOnce() -> nix::Result<T>) -> nix::Result<T> {
    let previous = SigSet::from(Signal::SIGPROF).thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let result = call();
    previous.thread_set_mask()?;
    result
}

/// A period of zero stops the timer.
fn set_timer(period: Duration) -> nix::Result<()> {
    let period = libc::timeval {
        tv_sec: period.as_secs() as libc::time_t,
        tv_usec: period.subsec_micros().into(),
    };
    let timer = libc::itimerval { it_interval: period, it_value: period };
    // SAFETY: The new value is valid, and the old one is not asked for.
    Errno::result(unsafe { libc::setitimer(libc::ITIMER_PROF, &timer, ptr::null_mut()) }).map(drop)
}

/// The signal handler. Nothing that it calls may lock, allocate, panic or initialize a thread-local variable.
extern "C" fn take_sample(_signal: c_int, _info: *mut libc::siginfo_t, context: *mut c_void) {
    let Some(channel) = CHANNEL.get() else {
        return;
    };
    let errno = Errno::last_raw();

    // SAFETY: With `SA_SIGINFO`, the kernel passes the context of the interrupted thread.
    let registers = Registers::of(unsafe { &(*context.cast::<libc::ucontext_t>()).uc_mcontext });
    let mut words = [Word::default(); DEPTH_MAX];
    let mut depth = 0;
    for (word, address) in words.iter_mut().zip(registers.stack()) {
        *word = address.to_ne_bytes();
        depth += 1;
    }
    if channel.sender.send(words[..depth].as_flattened()).is_err() {
        channel.lost.fetch_add(1, Ordering::Relaxed);
    }

    Errno::set_raw(errno);
}

struct Registers {
    program_counter: usize,
    stack_pointer: usize,
    frame_pointer: usize,
}

impl Registers {
    #[cfg(target_arch = "x86_64")]
    fn of(context: &libc::mcontext_t) -> Self {
        Registers {
            program_counter: context.gregs[libc::REG_RIP as usize] as usize,
            stack_pointer: context.gregs[libc::REG_RSP as usize] as usize,
            frame_pointer: context.gregs[libc::REG_RBP as usize] as usize,
        }
    }

    #[cfg(target_arch = "aarch64")]
    fn of(context: &libc::mcontext_t) -> Self {
        Registers {
            program_counter: context.pc as usize,
            stack_pointer: context.sp as usize,
            frame_pointer: context.regs[29] as usize,
        }
    }

    /// Returns the program counter, and then the return addresses.
    fn stack(self) -> impl Iterator<Item = usize> {
        let process = Pid::this();
        let mut lowest = self.stack_pointer;
        let mut next = self.frame_pointer;

        let callers = std::iter::from_fn(move || {
            // The stack grows downwards, so each caller's frame is above its callee's.
            if next < lowest {
                return None;
            }
            let frame = Frame::read(process, next).ok()?;
            lowest = next.saturating_add(size_of::<Frame>());
            next = frame.caller;
            Some(frame.return_address & ADDRESS_MASK)
        });
        std::iter::once(self.program_counter).chain(callers)
    }
}

/// What a frame pointer points to, on both architectures.
#[derive(Default)]
#[repr(C)]
struct Frame {
    caller: usize,
    return_address: usize,
}

impl Frame {
    /// Code without frame pointers keeps anything in their register. So the kernel does the reading, and returns an
    /// error where a load would crash.
    fn read(process: Pid, address: usize) -> nix::Result<Self> {
        let mut frame = Frame::default();
        let iov_len = size_of::<Frame>();
        let target = libc::iovec { iov_base: (&raw mut frame).cast(), iov_len };
        let source = libc::iovec { iov_base: ptr::without_provenance_mut(address), iov_len };

        // SAFETY: The kernel checks the source, and writes only to `frame`, for which any bytes are valid.
        let bytes = Errno::result(unsafe { libc::process_vm_readv(process.as_raw(), &target, 1, &source, 1, 0) })?;
        if bytes as usize == iov_len { Ok(frame) } else { Err(Errno::EFAULT) }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::sync::atomic::AtomicBool;

    use super::*;

    const PROGRAM_COUNTER: usize = 7;

    static TIMER: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

    fn stack(stack_pointer: usize, frame_pointer: usize) -> Vec<usize> {
        let registers = Registers {
            program_counter: PROGRAM_COUNTER,
            stack_pointer,
            frame_pointer,
        };
        registers.stack().collect()
    }

    #[test]
    fn a_stack_ends_at_the_first_frame_pointer_that_is_invalid() {
        let mut frames = [1, 2].map(|return_address| Frame { caller: 0, return_address });
        let [inner, outer] = frames.each_ref().map(|frame| ptr::from_ref(frame).expose_provenance());
        frames[0].caller = outer;

        let unmapped = 1 << 60;
        for invalid in [0, inner, outer, unmapped, usize::MAX] {
            frames[1].caller = invalid;
            black_box(&frames);
            assert_eq!(stack(inner, inner), [PROGRAM_COUNTER, 1, 2], "{invalid:#x}");
        }
        assert_eq!(stack(outer, inner), [PROGRAM_COUNTER]);
        assert_eq!(stack(0, 8), [PROGRAM_COUNTER]);
    }

    /// The signal arrives within libc's `syscall`, which returns to this program.
    #[test]
    fn a_sample_begins_with_the_program_counter() {
        let _timer = TIMER.lock();
        let sampler = Sampler::start(Duration::from_secs(3600)).unwrap();
        // SAFETY: The call takes only numbers, and the signal has a handler.
        unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), nix::unistd::gettid().as_raw(), libc::SIGPROF) };

        let stack = sampler.receive().unwrap().unwrap();
        assert_eq!(crate::exported_name(stack[0]).unwrap(), "syscall");
        assert_eq!(sampler.receive().unwrap(), None);
    }

    /// Allocates while it holds the loader's lock, as an unwinder does.
    fn hold_locks() {
        extern "C" fn allocate(_: *mut libc::dl_phdr_info, _: usize, _: *mut c_void) -> c_int {
            black_box(vec![0_u8; 4096]);
            0
        }
        // SAFETY: The callback uses none of its arguments.
        unsafe { libc::dl_iterate_phdr(Some(allocate), ptr::null_mut()) };
    }

    #[test]
    fn samples_disturb_neither_locks_nor_errno_nor_system_calls() {
        static IS_DONE: AtomicBool = AtomicBool::new(false);
        let work = || {
            while !IS_DONE.load(Ordering::Relaxed) {
                Errno::EDOM.set();
                (0..1000).for_each(|_| hold_locks());
                assert_eq!(Errno::last(), Errno::EDOM);
            }
        };
        let _timer = TIMER.lock();
        let sampler = Sampler::start(Duration::from_millis(1)).unwrap();
        let workers = [work; 2].map(std::thread::spawn);

        // With a full socket, the handler's `send` fails and sets errno.
        while sampler.0.lost.load(Ordering::Relaxed) < 10 {
            std::thread::yield_now();
        }
        let file = tempfile::tempfile_in("/dev/shm").unwrap();
        crate::preallocate(&file, 32 << 20).unwrap();

        IS_DONE.store(true, Ordering::Relaxed);
        for worker in workers {
            worker.join().unwrap();
        }

        assert!(!sampler.receive().unwrap().unwrap().is_empty());
        assert!(sampler.stop() >= 10);
    }
}
