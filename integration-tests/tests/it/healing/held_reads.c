/*
 * For LD_PRELOAD. While the file in HELD_READS exists, no read of a background job returns. So a pass over a small database takes as
 * long as a test wants.
 */
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) {
    char thread[16] = {0};
    prctl(PR_GET_NAME, thread);
    int is_job = strncmp(thread, "jobs", 4) == 0 || strncmp(thread, "blocking", 8) == 0;
    while (is_job && access(getenv("HELD_READS"), F_OK) == 0) usleep(20000);
    return syscall(SYS_pread64, fd, buffer, count, offset);
}
