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
    let find = |kind: u32, flags: u32| {
        let all = headers.iter();
        let found =
            all.filter(move |header| header.p_type == kind && header.p_flags & flags == flags);
        found.map(|header| {
            let start = u64::from(info.dlpi_addr.wrapping_add(header.p_vaddr));
            (start..start + u64::from(header.p_filesz), header)
        })
    };
    let Some((first, header)) = find(libc::PT_LOAD, libc::PF_X).next() else {
        return 0;
    };
    let end = find(libc::PT_LOAD, libc::PF_X)
        .map(|(code, _)| code.end)
        .max();
    let copy_tables = || {
        let header = find(libc::PT_GNU_EH_FRAME, 0).next()?.0.start;
        let (segment, _) = find(libc::PT_LOAD, libc::PF_R)
            .find(|(segment, load)| segment.contains(&header) && load.p_flags & libc::PF_W == 0)?;
        let start = std::ptr::with_exposed_provenance(usize::try_from(segment.start).ok()?);
        let len = usize::try_from(segment.end - segment.start).ok()?;
        Some(UnwindTables {
            start: segment.start,
            // SAFETY: the segment is readable and never written. No module is unloaded while the callback runs.
            bytes: unsafe { slice::from_raw_parts(start, len) }.to_vec(),
            header,
        })
    };
    listing.modules.push(Module {
        path: path.to_string_lossy().into_owned(),
        code: first.start..end.unwrap_or(first.end),
        file_offset: header.p_offset.into(),
        unwind_tables: listing.copies_tables.then(copy_tables).flatten(),
    });
    0
}
