//! Calls that only Linux has.

/// Sets the name that profiles and `top` show for the calling thread.
pub(crate) fn set_thread_name(name: &str) {
    if let Ok(name) = std::ffi::CString::new(name) {
        let _ = rustix::thread::set_name(&name);
    }
}
