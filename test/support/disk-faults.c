// Injects disk and network faults into a node process through LD_PRELOAD. A fault is active while its flag file exists:
//
//   $ERAFT_DISK_FAULTS.stall  fsync and fdatasync block until the file is removed.
//   $ERAFT_DISK_FAULTS.slow   fsync and fdatasync take 200 ms longer.
//   $ERAFT_DISK_FAULTS.fail   fsync and fdatasync fail with EIO.
//   $ERAFT_DISK_FAULTS.full   Calls that would allocate disk space fail with ENOSPC.
//   $ERAFT_DISK_FAULTS.quota  Calls that would allocate disk space fail with EDQUOT.
//   $ERAFT_DISK_FAULTS.hidden A small disk acts as a quota: statvfs reports 1 TiB more, and ENOSPC becomes EDQUOT.
//   $ERAFT_DISK_FAULTS.compaction  The next write of a RocksDB compaction fails with ENOSPC, and removes the flag.
//   $ERAFT_DISK_FAULTS.cut    Writes to TCP sockets fail, unless the local port is $CLIENT_PORT or $REDIS_PORT.
//   $ERAFT_DISK_FAULTS.cut-N  Reads from TCP connections to port N fail.
//
// As on a real full disk, space that a file has already allocated can still be overwritten.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static int check_flag(const char *kind, int removes) {
  static const char *base;
  if (!base) base = getenv("ERAFT_DISK_FAULTS");
  if (!base) return 0;
  char path[4096];
  snprintf(path, sizeof path, "%s.%s", base, kind);
  return (removes ? unlink(path) : access(path, F_OK)) == 0;
}

static int is_fault_active(const char *kind) { return check_flag(kind, 0); }

static ssize_t as_quota(ssize_t result) {
  if (result < 0 && errno == ENOSPC) errno = is_fault_active("hidden") ? EDQUOT : ENOSPC;
  return result;
}

static void wait_while_stalled(void) {
  struct timespec pause = {0, 2000000};
  while (is_fault_active("stall")) nanosleep(&pause, NULL);
  if (is_fault_active("slow")) usleep(200000);
}

// Each inject_* function sets errno and returns 1 if the intercepted call must fail.
static int inject_disk_full(int fd, off_t end) {
  int code = is_fault_active("full") ? ENOSPC : is_fault_active("quota") ? EDQUOT : 0;
  if (code == 0) return 0;
  struct stat st;
  if (fstat(fd, &st) != 0 || !S_ISREG(st.st_mode)) return 0;
  if (end <= st.st_size && (off_t)st.st_blocks * 512 >= end) return 0;
  errno = code;
  return 1;
}

static int inject_compaction_error(size_t bytes) {
  char thread[16] = "";
  if (bytes >= 65536) prctl(PR_GET_NAME, thread); // smaller writes may be those of the manifest
  if (strncmp(thread, "rocksdb:low", 11) != 0 || !check_flag("compaction", 1)) return 0;
  errno = ENOSPC;
  return 1;
}

static int inject_write_reset(int fd) {
  struct sockaddr_in local;
  socklen_t size = sizeof local;
  if (!is_fault_active("cut")) return 0;
  if (getsockname(fd, (struct sockaddr *)&local, &size) != 0 || local.sin_family != AF_INET) return 0;
  int port = ntohs(local.sin_port);
  if (port == atoi(getenv("CLIENT_PORT")) || port == atoi(getenv("REDIS_PORT"))) return 0;
  errno = ECONNRESET;
  return 1;
}

static int inject_read_reset(int fd) {
  struct sockaddr_in remote;
  socklen_t size = sizeof remote;
  if (getpeername(fd, (struct sockaddr *)&remote, &size) != 0 || remote.sin_family != AF_INET) return 0;
  char kind[16];
  snprintf(kind, sizeof kind, "cut-%d", ntohs(remote.sin_port));
  if (!is_fault_active(kind)) return 0;
  errno = ECONNRESET;
  return 1;
}

// Declares `real`, a pointer to the libc function that is being intercepted.
#define REAL(type, name, ...)                        \
  static type (*real)(__VA_ARGS__);                  \
  if (!real) real = (type(*)(__VA_ARGS__))dlsym(RTLD_NEXT, name)

static int inject_sync_error(void) {
  if (!is_fault_active("fail")) return 0;
  errno = EIO;
  return 1;
}

int fsync(int fd) {
  REAL(int, "fsync", int);
  wait_while_stalled();
  return inject_sync_error() ? -1 : real(fd);
}
int fdatasync(int fd) {
  REAL(int, "fdatasync", int);
  wait_while_stalled();
  return inject_sync_error() ? -1 : real(fd);
}

ssize_t read(int fd, void *buf, size_t n) {
  REAL(ssize_t, "read", int, void *, size_t);
  return inject_read_reset(fd) ? -1 : real(fd, buf, n);
}
ssize_t write(int fd, const void *buf, size_t n) {
  REAL(ssize_t, "write", int, const void *, size_t);
  if (inject_compaction_error(n)) return as_quota(-1);
  return inject_write_reset(fd) || inject_disk_full(fd, lseek(fd, 0, SEEK_CUR) + (off_t)n) ? -1 : as_quota(real(fd, buf, n));
}
ssize_t writev(int fd, const struct iovec *v, int count) {
  REAL(ssize_t, "writev", int, const struct iovec *, int);
  return inject_write_reset(fd) ? -1 : real(fd, v, count);
}
ssize_t pwrite(int fd, const void *buf, size_t n, off_t offset) {
  REAL(ssize_t, "pwrite", int, const void *, size_t, off_t);
  return inject_disk_full(fd, offset + (off_t)n) ? -1 : as_quota(real(fd, buf, n, offset));
}
ssize_t pwrite64(int fd, const void *buf, size_t n, off64_t offset) {
  REAL(ssize_t, "pwrite64", int, const void *, size_t, off64_t);
  return inject_disk_full(fd, offset + (off_t)n) ? -1 : as_quota(real(fd, buf, n, offset));
}
ssize_t pwritev(int fd, const struct iovec *v, int count, off_t offset) {
  REAL(ssize_t, "pwritev", int, const struct iovec *, int, off_t);
  return inject_disk_full(fd, offset + 1) ? -1 : as_quota(real(fd, v, count, offset));
}
ssize_t pwritev64(int fd, const struct iovec *v, int count, off64_t offset) {
  REAL(ssize_t, "pwritev64", int, const struct iovec *, int, off64_t);
  return inject_disk_full(fd, offset + 1) ? -1 : as_quota(real(fd, v, count, offset));
}
int fallocate(int fd, int mode, off_t offset, off_t n) {
  REAL(int, "fallocate", int, int, off_t, off_t);
  return inject_disk_full(fd, offset + n) ? -1 : as_quota(real(fd, mode, offset, n));
}
int fallocate64(int fd, int mode, off64_t offset, off64_t n) {
  REAL(int, "fallocate64", int, int, off64_t, off64_t);
  return inject_disk_full(fd, (off_t)(offset + n)) ? -1 : as_quota(real(fd, mode, offset, n));
}
int posix_fallocate(int fd, off_t offset, off_t n) {
  REAL(int, "posix_fallocate", int, off_t, off_t);
  return inject_disk_full(fd, offset + n) ? errno : real(fd, offset, n);
}
int statvfs(const char *path, struct statvfs *stats) {
  REAL(int, "statvfs", const char *, struct statvfs *);
  if (real(path, stats) != 0) return -1;
  fsblkcnt_t blocks = is_fault_active("hidden") ? (1ULL << 40) / stats->f_frsize : 0;
  stats->f_blocks += blocks;
  stats->f_bfree += blocks;
  stats->f_bavail += blocks;
  return 0;
}
