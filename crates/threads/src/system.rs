//! Calls that only Linux has, and their fallbacks for other systems.

/// Sets the name that profiles and `top` show for the calling thread.
#[cfg(target_os = "linux")]
pub(crate) fn set_thread_name(name: &str) {
    if let Ok(name) = std::ffi::CString::new(name) {
        let _ = rustix::thread::set_name(&name);
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn set_thread_name(_name: &str) {}
