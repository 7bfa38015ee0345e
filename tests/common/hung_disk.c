/* Delays a process's system calls on the files below HUNG_DISK_DIR.
 *
 * HUNG_DISK_CONTROL names a directory. While it has a file called `sync`, `write` or `read`, calls of that kind wait: for as
 * many milliseconds as the file has bytes or, if it is empty, until it is removed. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(const char *kind, int fd) {
    char control[1024], link[64], path[1024] = {0};
    struct stat found;
    snprintf(control, sizeof control, "%s/%s", getenv("HUNG_DISK_CONTROL"), kind);
    if (stat(control, &found) != 0) return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, getenv("HUNG_DISK_DIR"))) return;
    if (found.st_size > 0) usleep(found.st_size * 1000);
    else while (access(control, F_OK) == 0) usleep(10000);
}

int fsync(int fd) { delay("sync", fd); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { delay("sync", fd); return syscall(SYS_fdatasync, fd); }
ssize_t write(int fd, const void *bytes, size_t n) { delay("write", fd); return syscall(SYS_write, fd, bytes, n); }
ssize_t pwrite64(int fd, const void *bytes, size_t n, off64_t at) { delay("write", fd); return syscall(SYS_pwrite64, fd, bytes, n, at); }
ssize_t read(int fd, void *bytes, size_t n) { delay("read", fd); return syscall(SYS_read, fd, bytes, n); }
ssize_t pread64(int fd, void *bytes, size_t n, off64_t at) { delay("read", fd); return syscall(SYS_pread64, fd, bytes, n, at); }
