/*
 * A FUSE file system with the rules of an SMB share: BACKING_DIR=DIR smb_share -s MOUNT_POINT
 *
 * - An exclusive flock() is mandatory: no other handle can read or write the file.
 * - A rename over an open file removes that file, and fails.
 * - A handle can be set to direct I/O, but its transfers then fail.
 * - There are no symbolic links.
 *
 * Source: flock(2), "CIFS details"; Linux 6.1 fs/smb/client/inode.c, cifs_rename2.
 */
#define FUSE_USE_VERSION 31
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse3/fuse.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

#define HANDLES_MAX 1024

/* The open files, by their descriptors in the backing directory. */
static struct handle {
    ino_t inode;
    bool is_locked;
} handles[HANDLES_MAX];

static int result_of(long returned) { return returned < 0 ? -errno : (int)returned; }

static const char *backing(const char *path) { return path[1] == '\0' ? "." : path + 1; }

static bool is_open(ino_t inode) {
    for (int fd = 0; fd < HANDLES_MAX; fd++) {
        if (handles[fd].inode == inode) return true;
    }
    return false;
}

static bool is_locked_by_other(int own) {
    for (int fd = 0; fd < HANDLES_MAX; fd++) {
        if (fd != own && handles[fd].inode == handles[own].inode && handles[fd].is_locked) return true;
    }
    return false;
}

static int share_create(const char *path, mode_t mode, struct fuse_file_info *file) {
    int fd = open(backing(path), file->flags & ~O_DIRECT, mode);
    if (fd < 0) return -errno;
    struct stat status;
    if (fd >= HANDLES_MAX || fstat(fd, &status) != 0) abort();
    handles[fd] = (struct handle){status.st_ino, false};
    file->fh = fd;
    return 0;
}

static int share_open(const char *path, struct fuse_file_info *file) { return share_create(path, 0, file); }

static int share_release(const char *path, struct fuse_file_info *file) {
    handles[file->fh] = (struct handle){0, false};
    return result_of(close(file->fh));
}

static int share_flock(const char *path, struct fuse_file_info *file, int operation) {
    if (flock(file->fh, operation | LOCK_NB) != 0) return -errno;
    handles[file->fh].is_locked = operation & LOCK_EX;
    return 0;
}

static int share_read(const char *path, char *bytes, size_t len, off_t offset, struct fuse_file_info *file) {
    if (is_locked_by_other(file->fh)) return -EACCES;
    if (file->flags & O_DIRECT) return -EINVAL;
    return result_of(pread(file->fh, bytes, len, offset));
}

static int share_write(const char *path, const char *bytes, size_t len, off_t offset, struct fuse_file_info *file) {
    if (is_locked_by_other(file->fh)) return -EACCES;
    if (file->flags & O_DIRECT) return -EINVAL;
    return result_of(pwrite(file->fh, bytes, len, offset));
}

static int share_rename(const char *from, const char *to, unsigned flags) {
    struct stat target;
    if (flags != 0) return -EINVAL;
    if (stat(backing(to), &target) == 0 && is_open(target.st_ino)) {
        unlink(backing(to));
        return -EACCES;
    }
    return result_of(rename(backing(from), backing(to)));
}

static int share_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
    return result_of(file != NULL ? fstat(file->fh, status) : stat(backing(path), status));
}

static int share_truncate(const char *path, off_t len, struct fuse_file_info *file) {
    return result_of(file != NULL ? ftruncate(file->fh, len) : truncate(backing(path), len));
}

static int share_readdir(const char *path, void *list, fuse_fill_dir_t add, off_t offset, struct fuse_file_info *file,
                         enum fuse_readdir_flags flags) {
    DIR *dir = opendir(backing(path));
    if (dir == NULL) return -errno;
    for (struct dirent *entry = readdir(dir); entry != NULL; entry = readdir(dir)) {
        add(list, entry->d_name, NULL, 0, 0);
    }
    return result_of(closedir(dir));
}

static int share_mkdir(const char *path, mode_t mode) { return result_of(mkdir(backing(path), mode)); }

static int share_rmdir(const char *path) { return result_of(rmdir(backing(path))); }

static int share_unlink(const char *path) { return result_of(unlink(backing(path))); }

static void *share_init(struct fuse_conn_info *connection, struct fuse_config *config) {
    /* Otherwise the library would rename an open file instead of removing or replacing it. */
    config->hard_remove = 1;
    config->use_ino = 1;
    if (chdir(getenv("BACKING_DIR")) != 0) abort();
    return NULL;
}

int main(int argc, char **argv) {
    const struct fuse_operations operations = {
        .init = share_init,
        .create = share_create,
        .open = share_open,
        .release = share_release,
        .flock = share_flock,
        .read = share_read,
        .write = share_write,
        .rename = share_rename,
        .getattr = share_getattr,
        .truncate = share_truncate,
        .readdir = share_readdir,
        .mkdir = share_mkdir,
        .rmdir = share_rmdir,
        .unlink = share_unlink,
    };
    return fuse_main(argc, argv, &operations, NULL);
}
