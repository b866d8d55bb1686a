//! Host names in a program that is linked statically with glibc.

/// Makes glibc look up host names in `/etc/hosts` and then in DNS, as Go's own resolver does. Otherwise it would load the
/// modules that `/etc/nsswitch.conf` names, which belong to another glibc. A program that is linked dynamically keeps them.
pub fn use_builtin_lookups() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    #[expect(unsafe_code, reason = "only glibc has this setting")]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: both arguments are C strings that live for ever.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
