// A library for LD_PRELOAD. As on NFS, flock(2) then grants an exclusive lock only to a descriptor that can write.
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

int flock(int descriptor, int operation) {
    int can_write = (fcntl(descriptor, F_GETFL) & O_ACCMODE) != O_RDONLY;
    if ((operation & LOCK_EX) && !can_write) {
        errno = EBADF;
        return -1;
    }
    return syscall(SYS_flock, descriptor, operation);
}
