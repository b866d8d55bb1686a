//! The local time zone.

/// Converts microseconds since 1970 so that their date in UTC is the local date. The zone is that of `TZ` or
/// `/etc/localtime`, and UTC without them.
#[expect(unsafe_code, reason = "only the C library knows the time zones")]
pub(crate) fn to_local_micros(unix_micros: u64) -> u64 {
    let Ok(seconds) = (unix_micros / 1_000_000).try_into() else {
        return unix_micros;
    };
    // SAFETY: all zeros are a valid `tm`, with an offset of 0 that stays if the call fails. Both pointers are to local
    // values. The call reads the environment, which only unsafe code could change meanwhile.
    let offset_s = unsafe {
        let mut date: libc::tm = std::mem::zeroed();
        libc::localtime_r(&raw const seconds, &raw mut date);
        date.tm_gmtoff
    };
    let micros = i128::from(unix_micros) + i128::from(offset_s) * 1_000_000;
    u64::try_from(micros).unwrap_or(0)
}
