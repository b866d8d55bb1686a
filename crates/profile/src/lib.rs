//! CPU and heap profiles of this process in the format of pprof.
