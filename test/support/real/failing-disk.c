/*
 * An LD_PRELOAD library that makes SQLite's I/O fail with EIO. While a file named "read", "write" or "sync"
 * exists in the directory FAILING_DISK_CONTROL, that operation fails for every file under FAILING_DISK_ROOT.
 * "read-pages" spares reads within the first 4 KiB, as if those were cached. "read-sector" fails only the reads
 * of the first 4 KiB of the file with the inode number FAILING_DISK_INODE. "write-database" spares the WALs, by
 * failing only writes of whole, aligned pages, so that commits succeed and checkpoints fail.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static int fails(const char *operation, int fd) {
  const char *root = getenv("FAILING_DISK_ROOT"), *control = getenv("FAILING_DISK_CONTROL");
  char name[PATH_MAX], path[PATH_MAX] = "";
  if (!root || !control) return 0;
  snprintf(name, sizeof name, "%s/%s", control, operation);
  if (access(name, F_OK) != 0) return 0;
  snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
  if (readlink(name, path, sizeof path - 1) < 0 || strncmp(path, root, strlen(root)) != 0) return 0;
  errno = EIO;
  return 1;
}

#define NEXT(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) {
  struct stat file;
  if (offset < 4096 && fails("read-sector", fd) && fstat(fd, &file) == 0 &&
      file.st_ino == strtoull(getenv("FAILING_DISK_INODE"), NULL, 10))
    return -1;
  if (offset + count > 4096 && fails("read-pages", fd)) return -1;
  return fails("read", fd) ? -1 : NEXT(pread64)(fd, buffer, count, offset);
}

ssize_t pwrite64(int fd, const void *buffer, size_t count, off64_t offset) {
  if (count == 4096 && offset % 4096 == 0 && fails("write-database", fd)) return -1;
  return fails("write", fd) ? -1 : NEXT(pwrite64)(fd, buffer, count, offset);
}

int fsync(int fd) { return fails("sync", fd) ? -1 : NEXT(fsync)(fd); }
int fdatasync(int fd) { return fails("sync", fd) ? -1 : NEXT(fdatasync)(fd); }
