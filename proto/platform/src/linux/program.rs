//! Finds the code of this process, so that the addresses in a profile can be named.

#![expect(unsafe_code, reason = "nix does not ask the dynamic loader")]

use std::ffi::CStr;
use std::fs::File;
use std::{io, ptr};

use nix::libc;

/// Opens this program's ELF file, even if an upgrade has replaced it since.
pub fn open_program() -> io::Result<File> {
    File::open("/proc/self/exe")
}

/// Returns the address at which this program's entry point is loaded.
pub fn program_entry() -> usize {
    // SAFETY: The function has no preconditions.
    unsafe { libc::getauxval(libc::AT_ENTRY) as usize }
}

/// Returns the exported symbol at an address, or else the name of the loaded file in brackets, such as `[libc.so.6]`.
pub fn exported_name(address: usize) -> Option<String> {
    let mut info = libc::Dl_info {
        dli_fname: ptr::null(),
        dli_fbase: ptr::null_mut(),
        dli_sname: ptr::null(),
        dli_saddr: ptr::null_mut(),
    };
    // SAFETY: The address is only compared, and `info` is valid.
    if unsafe { libc::dladdr(ptr::without_provenance(address), &mut info) } == 0 {
        return None;
    }

    // SAFETY: The loader's strings last until their library is unloaded, which kuorum never does.
    let text = |name: *const libc::c_char| (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) }.to_string_lossy());
    match text(info.dli_sname) {
        Some(symbol) => Some(symbol.into_owned()),
        None => Some(format!("[{}]", text(info.dli_fname)?.rsplit('/').next()?)),
    }
}
