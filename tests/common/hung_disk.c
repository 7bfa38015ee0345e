/* Delays a process's system calls on the files below HUNG_DISK_DIR.
 *
 * HUNG_DISK_CONTROL names a directory. While it has a file called `sync`, `write` or `read`, calls of that kind wait: for as
 * many milliseconds as the file has bytes or, if it is empty, until it is removed. With a file `read-error`, reads at an offset fail. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The size of the control file if it applies to this descriptor, or else -1. */
static off_t fault(const char *kind, int fd) {
    char control[1024], link[64], path[1024] = {0};
    struct stat found;
    snprintf(control, sizeof control, "%s/%s", getenv("HUNG_DISK_CONTROL"), kind);
    if (stat(control, &found) != 0) return -1;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, getenv("HUNG_DISK_DIR"))) return -1;
    return found.st_size;
}

static void delay(const char *kind, int fd) {
    off_t ms;
    while ((ms = fault(kind, fd)) == 0) usleep(10000);
    if (ms > 0) usleep(ms * 1000);
}

int fsync(int fd) { delay("sync", fd); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { delay("sync", fd); return syscall(SYS_fdatasync, fd); }
ssize_t write(int fd, const void *bytes, size_t n) { delay("write", fd); return syscall(SYS_write, fd, bytes, n); }
ssize_t pwrite64(int fd, const void *bytes, size_t n, off64_t at) { delay("write", fd); return syscall(SYS_pwrite64, fd, bytes, n, at); }
ssize_t read(int fd, void *bytes, size_t n) { delay("read", fd); return syscall(SYS_read, fd, bytes, n); }
ssize_t pread64(int fd, void *bytes, size_t n, off64_t at) {
    if (fault("read-error", fd) >= 0) { errno = EIO; return -1; }
    delay("read", fd);
    return syscall(SYS_pread64, fd, bytes, n, at);
}
