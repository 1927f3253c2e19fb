//! Controls when the allocator returns memory to the OS.
#![allow(unsafe_code)]

/// Allocations of at least this size get their own memory mapping.
#[cfg(target_env = "gnu")]
const MMAP_THRESHOLD_BYTES: libc::c_int = 1 << 20;

/// Makes the allocator return large allocations to the OS as soon as they are freed. By default, glibc would
/// retain them once the first large one has been freed.
pub fn tune_allocator() {
    #[cfg(target_env = "gnu")]
    // SAFETY: these calls set two allocator parameters, which may be changed at any time.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, MMAP_THRESHOLD_BYTES);
    }
}

/// Returns all free heap memory to the OS.
pub(crate) fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` has no preconditions and does not touch memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}
