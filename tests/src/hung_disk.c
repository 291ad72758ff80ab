// A disk that can hang: loaded before the C library, it blocks fsync and fdatasync for as long as the directory
// $HUNG_DISKS holds a file that is named after the process ID. If that is a symbolic link, its target is instead `ms=`
// and the time that each call takes longer, or -1 for a disk that only claims to sync.
#define _GNU_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

// Returns whether the disk really syncs.
static int wait_for_disk(void) {
    const char *directory = getenv("HUNG_DISKS");
    if (!directory) return 1;
    char marker[PATH_MAX];
    snprintf(marker, sizeof marker, "%s/%d", directory, getpid());
    while (access(marker, F_OK) == 0) usleep(10000);
    char target[16] = "";
    int milliseconds = readlink(marker, target, sizeof target - 1) > 0 ? atoi(target + sizeof "ms=" - 1) : 0;
    if (milliseconds > 0) usleep(milliseconds * 1000);
    return milliseconds >= 0;
}

int fsync(int file) {
    return wait_for_disk() ? (int)syscall(SYS_fsync, file) : 0;
}

int fdatasync(int file) {
    return wait_for_disk() ? (int)syscall(SYS_fdatasync, file) : 0;
}
