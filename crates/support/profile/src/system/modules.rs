//! The program and the shared libraries that are loaded in this process.
#![expect(
    unsafe_code,
    reason = "only the dynamic linker knows where the modules and their tables are"
)]
use std::ffi::{CStr, c_int, c_void};
use std::slice;

use crate::module::{Module, UnwindTables};

struct Listing {
    modules: Vec<Module>,
    copies_tables: bool,
}

/// Returns the loaded modules, the program first. If `copies_tables` is true, each gets a copy of its unwind tables.
pub(crate) fn loaded_modules(copies_tables: bool) -> Vec<Module> {
    let mut listing = Listing {
        modules: Vec::new(),
        copies_tables,
    };
    // SAFETY: the callback gets the pointer to `listing`, and runs only during this call.
    unsafe { libc::dl_iterate_phdr(Some(add_module), (&raw mut listing).cast()) };
    // The dynamic linker may leave the name of the program itself empty.
    if let (Some(program), Ok(path)) = (listing.modules.first_mut(), std::env::current_exe()) {
        program.path = path.to_string_lossy().into_owned();
    }
    listing.modules
}

/// Callback of `dl_iterate_phdr` that adds one module to the `Listing` behind `listing`. Returns 0 to continue.
#[allow(
    clippy::useless_conversion,
    reason = "addresses have 32 bits on some targets"
)]
unsafe extern "C" fn add_module(
    info: *mut libc::dl_phdr_info,
    _: usize,
    listing: *mut c_void,
) -> c_int {
    // SAFETY: the dynamic linker passes a valid description, and the pointer from `loaded_modules`.
    let (info, listing) = unsafe { (&*info, &mut *listing.cast::<Listing>()) };
    if info.dlpi_phdr.is_null() || info.dlpi_name.is_null() {
        return 0;
    }
    // SAFETY: the description has this many program headers, and its name is a C string.
    let (headers, path) = unsafe {
        let headers = slice::from_raw_parts(info.dlpi_phdr, info.dlpi_phnum.into());
        (headers, CStr::from_ptr(info.dlpi_name))
    };
    // Returns the segments of a type that have all of `flags`, each with its addresses in memory and its program header.
    let segments = |kind: u32, flags: u32| {
        let matching = headers
            .iter()
            .filter(move |header| header.p_type == kind && header.p_flags & flags == flags);
        matching.map(|header| {
            let start = u64::from(info.dlpi_addr.wrapping_add(header.p_vaddr));
            (start..start + u64::from(header.p_filesz), header)
        })
    };
    let code_segments = || segments(libc::PT_LOAD, libc::PF_X);
    let Some((first_code, first_header)) = code_segments().next() else {
        return 0;
    };
    let code_end = code_segments().map(|(code, _)| code.end).max();
    // Copies the read-only segment that contains `.eh_frame_hdr`.
    let copy_tables = || {
        let (eh_frame_hdr, _) = segments(libc::PT_GNU_EH_FRAME, 0).next()?;
        let (segment, _) = segments(libc::PT_LOAD, libc::PF_R).find(|(segment, header)| {
            let is_read_only = header.p_flags & libc::PF_W == 0;
            is_read_only && segment.contains(&eh_frame_hdr.start)
        })?;
        let start = std::ptr::with_exposed_provenance(usize::try_from(segment.start).ok()?);
        let len = usize::try_from(segment.end - segment.start).ok()?;
        Some(UnwindTables {
            start: segment.start,
            // SAFETY: the segment is readable and never written. No module is unloaded while the callback runs.
            bytes: unsafe { slice::from_raw_parts(start, len) }.to_vec(),
            header: eh_frame_hdr.start,
        })
    };
    listing.modules.push(Module {
        path: path.to_string_lossy().into_owned(),
        code: first_code.start..code_end.unwrap_or(first_code.end),
        file_offset: first_header.p_offset.into(),
        unwind_tables: if listing.copies_tables {
            copy_tables()
        } else {
            None
        },
    });
    0
}
