/*
 * An LD_PRELOAD library that simulates slow syncs. The calling thread sleeps before each fsync or fdatasync
 * of a file under SLOW_DISK_ROOT. The delay in milliseconds is read from the file SLOW_DISK_CONTROL before
 * every sync, so it can be changed while the process runs. If that file is missing or does not contain a
 * number, there is no delay.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

typedef int (*sync_function)(int);

static int is_under_root(int fd) {
  const char *root = getenv("SLOW_DISK_ROOT");
  char link[64], path[PATH_MAX] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (!root || readlink(link, path, sizeof path - 1) < 0) return 0;
  return strncmp(path, root, strlen(root)) == 0 && path[strlen(root)] == '/';
}

static long delay_ms(void) {
  const char *control = getenv("SLOW_DISK_CONTROL");
  char text[16] = "";
  int fd = control ? open(control, O_RDONLY | O_CLOEXEC) : -1;
  if (fd < 0) return 0;
  ssize_t length = read(fd, text, sizeof text - 1);
  close(fd);
  return length > 0 ? atol(text) : 0;
}

static int delayed_sync(const char *name, int fd) {
  long ms = is_under_root(fd) ? delay_ms() : 0;
  struct timespec remaining = {ms / 1000, (ms % 1000) * 1000000};
  while (ms > 0 && nanosleep(&remaining, &remaining) != 0 && errno == EINTR) continue;
  return ((sync_function)dlsym(RTLD_NEXT, name))(fd);
}

int fsync(int fd) { return delayed_sync("fsync", fd); }
int fdatasync(int fd) { return delayed_sync("fdatasync", fd); }
