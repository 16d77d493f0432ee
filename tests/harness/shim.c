// An LD_PRELOAD library that fails or delays a node's syncs and writes, and shifts its wall clock.
// 
// Only files under FAULTS_DIRECTORY are affected, and only while the file FAULTS_PLAN exists. That file holds
// directives such as "sync-eio", "write-eio", "fallocate-eio", "write-delay=3000" and "sync-delay=3000"
// (milliseconds, or until the plan is deleted).
// "jitter=50" adds up to that many milliseconds to each delay, at random.
// "at=/log/" restricts them to paths that contain "/log/". "clock=3600" shifts the wall clock of the whole process by
// that many seconds, but not the monotonic clock. Each injected fault appends a line to FAULTS_PLAN.hits, so that a
// test can confirm that the fault took effect.
// 
// With FAULTS_SYNC="LATENCY_US PER_SECOND" and no plan, all syncs are as slow as on a network volume.
//
// The shim uses raw system calls for its own I/O, because it overrides the libc functions.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define STEP_MS 20

static const char *directory, *plan_path;
static char hits_path[PATH_MAX];
static long sync_latency_us, syncs_per_second;

__attribute__((constructor)) static void begin(void) {
    directory = getenv("FAULTS_DIRECTORY");
    plan_path = getenv("FAULTS_PLAN");
    if (getenv("FAULTS_SYNC")) sscanf(getenv("FAULTS_SYNC"), "%ld %ld", &sync_latency_us, &syncs_per_second);
    if (plan_path) snprintf(hits_path, sizeof hits_path, "%s.hits", plan_path);
}

// Reads the fault plan into `plan`. Returns 0 if there is no plan.
static int read_plan(char *plan, size_t size) {
    if (!directory || !plan_path) return 0;
    long file = syscall(SYS_openat, AT_FDCWD, plan_path, O_RDONLY | O_CLOEXEC, 0);
    if (file < 0) return 0;
    long length = syscall(SYS_read, (int)file, plan, size - 1);
    syscall(SYS_close, (int)file);
    if (length <= 0) return 0;
    plan[length] = 0;
    return 1;
}

static int is_below(int fd, char *path, size_t size) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    long length = syscall(SYS_readlinkat, AT_FDCWD, link, path, size - 1);
    if (length <= 0) return 0;
    path[length] = 0;
    size_t prefix = strlen(directory);
    return strncmp(path, directory, prefix) == 0 && (path[prefix] == '/' || path[prefix] == 0);
}

// Returns whether the plan applies to `path`. "at=PART" restricts it to paths that contain PART.
static int is_meant(const char *plan, const char *path) {
    const char *at = strstr(plan, "at=");
    char part[PATH_MAX];
    return !at || sscanf(at + 3, "%4095s", part) != 1 || strstr(path, part) != NULL;
}

static void note(const char *what, const char *path) {
    char line[PATH_MAX + 64];
    int length = snprintf(line, sizeof line, "%s %s\n", what, path);
    long file = syscall(SYS_openat, AT_FDCWD, hits_path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0644);
    if (file < 0) return;
    syscall(SYS_write, (int)file, line, (size_t)length);
    syscall(SYS_close, (int)file);
}

static void wait_while_planned(long left_ms) {
    for (; left_ms > 0 && syscall(SYS_faccessat, AT_FDCWD, plan_path, F_OK) == 0; left_ms -= STEP_MS) {
        struct timespec step = {0, (left_ms < STEP_MS ? left_ms : STEP_MS) * 1000000L};
        nanosleep(&step, NULL);
    }
}

static long jitter_ms(const char *plan) {
    const char *jitter = strstr(plan, "jitter=");
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    return jitter ? now.tv_nsec / 1000 % (atol(jitter + 7) + 1) : 0;
}

// Waits for the next free slot of the rate limit, and then for the latency.
static void throttle_sync(void) {
    static _Atomic long next_slot;
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long now = time.tv_sec * 1000000L + time.tv_nsec / 1000, slot = next_slot, start;
    do start = slot > now ? slot : now;
    while (!atomic_compare_exchange_weak(&next_slot, &slot, start + 1000000 / syncs_per_second));
    usleep(start - now + sync_latency_us);
}

// Applies the plan to a "sync", "write" or "fallocate" call. May sleep. Returns 1 and sets errno to fail it.
static int fails(const char *kind, int fd) {
    char plan[256], path[PATH_MAX], word[32];
    int before = errno;
    if (syncs_per_second && strcmp(kind, "sync") == 0) throttle_sync();
    if (!read_plan(plan, sizeof plan) || !is_below(fd, path, sizeof path) || !is_meant(plan, path)) {
        errno = before;
        return 0;
    }
    snprintf(word, sizeof word, "%s-delay=", kind);
    const char *delay = strstr(plan, word);
    if (delay) {
        note(kind, path);
        wait_while_planned(atol(delay + strlen(word)) + jitter_ms(plan));
    }
    snprintf(word, sizeof word, "%s-eio", kind);
    if (strstr(plan, word)) {
        note(kind, path);
        errno = EIO;
        return 1;
    }
    errno = before;
    return 0;
}

#define REPLACED(kind, type, name, parameters, arguments)                  \
    type name parameters {                                                 \
        static type (*real) parameters;                                    \
        if (!real) real = (type (*) parameters)dlsym(RTLD_NEXT, #name);    \
        return fails(kind, fd) ? -1 : real arguments;                      \
    }

REPLACED("sync", int, fsync, (int fd), (fd))
REPLACED("sync", int, fdatasync, (int fd), (fd))
REPLACED("fallocate", int, fallocate, (int fd, int mode, off_t at, off_t size), (fd, mode, at, size))
REPLACED("fallocate", int, fallocate64, (int fd, int mode, off64_t at, off64_t size), (fd, mode, at, size))
REPLACED("write", ssize_t, write, (int fd, const void *bytes, size_t size), (fd, bytes, size))
REPLACED("write", ssize_t, writev, (int fd, const struct iovec *parts, int count), (fd, parts, count))
REPLACED("write", ssize_t, pwrite, (int fd, const void *bytes, size_t size, off_t at), (fd, bytes, size, at))
REPLACED("write", ssize_t, pwrite64, (int fd, const void *bytes, size_t size, off64_t at), (fd, bytes, size, at))
REPLACED("write", ssize_t, pwritev, (int fd, const struct iovec *parts, int count, off_t at), (fd, parts, count, at))
REPLACED("write", ssize_t, pwritev64, (int fd, const struct iovec *parts, int count, off64_t at),
         (fd, parts, count, at))

#define CLOCK_READ_NS 50000000L

// Returns the wall clock offset in seconds. Rereads the plan at most every 50 ms to keep clock calls cheap.
static long clock_shift(void) {
    static _Atomic long shift, read_at;
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    long at = now.tv_sec * 1000000000L + now.tv_nsec;
    if (at - read_at < CLOCK_READ_NS) return shift;
    read_at = at;
    char plan[256];
    int before = errno;
    const char *clock = read_plan(plan, sizeof plan) ? strstr(plan, "clock=") : NULL;
    long found = clock ? atol(clock + 6) : 0;
    if (found && found != shift) note("clock", clock + 6);
    errno = before;
    return shift = found;
}

int clock_gettime(clockid_t id, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int code = real(id, now);
    if (code == 0 && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) now->tv_sec += clock_shift();
    return code;
}

int gettimeofday(struct timeval *now, void *zone) {
    static int (*real)(struct timeval *, void *);
    if (!real) real = (int (*)(struct timeval *, void *))dlsym(RTLD_NEXT, "gettimeofday");
    int code = real(now, zone);
    if (code == 0) now->tv_sec += clock_shift();
    return code;
}
