/*
 * An LD_PRELOAD library that simulates losing unsynced data. For every file under POWER_LOSS_ROOT, it
 * maintains a shadow copy of the durable content under POWER_LOSS_SHADOW. After SIGKILL, the shadow is the
 * worst case that a power loss could leave behind.
 *
 * - Before returning, fsync and fdatasync copy the range written through that descriptor since its last sync
 *   (SQLite writes with pwrite64), or the whole file if the range is unknown. The copy reads from the same
 *   descriptor if possible, because closing another one would release SQLite's POSIX locks.
 * - A new file's name is durable after the file's first sync, as on ext4 and xfs. A rename or unlink is
 *   durable only after the directory is synced. Until then, the new content is held in "<name>.renamed".
 * - Syncs of files whose names end in POWER_LOSS_IGNORE_SUFFIX are not recorded, which simulates a disk that
 *   acknowledges syncs without performing them.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define MAX_FILES 4096
#define RENAMED ".renamed"
#define MIN(a, b) ((a) < (b) ? (a) : (b))
#define MAX(a, b) ((a) > (b) ? (a) : (b))

typedef int (*sync_function)(int);
static struct { ino_t file; off_t from, to; } written[MAX_FILES];
static pthread_mutex_t shadow_lock = PTHREAD_MUTEX_INITIALIZER;

/* Aborts on failure, because an incomplete shadow would invalidate the test. */
static void must(int ok, const char *action, const char *path) {
  if (ok) return;
  fprintf(stderr, "power-loss: cannot %s %s: %s\n", action, path, strerror(errno));
  abort();
}

static int ends_with(const char *text, const char *end) {
  size_t length = strlen(text), suffix_length = strlen(end);
  return length >= suffix_length && strcmp(text + length - suffix_length, end) == 0;
}

/* Stores the shadow path for `path` in `shadow`. Returns 0 if `path` is not under POWER_LOSS_ROOT. */
static int get_shadow_path(const char *path, char *shadow) {
  const char *root = getenv("POWER_LOSS_ROOT"), *base = getenv("POWER_LOSS_SHADOW");
  if (!root || !base || strncmp(path, root, strlen(root)) || path[strlen(root)] != '/') return 0;
  return snprintf(shadow, PATH_MAX, "%s%s", base, path + strlen(root)) < PATH_MAX;
}

static void copy_range(int fd, const char *shadow, off_t from, off_t to, off_t size) {
  static char block[1 << 20];
  int out = open(shadow, O_WRONLY | O_CREAT | O_CLOEXEC, 0644), in = fd;
  must(out >= 0, "open", shadow);
  if ((fcntl(fd, F_GETFL) & O_ACCMODE) == O_WRONLY) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    must((in = open(link, O_RDONLY | O_CLOEXEC)) >= 0, "read", link);
  }
  while (from < to) {
    ssize_t got = pread(in, block, MIN(to - from, (off_t)sizeof block), from);
    if (got == 0) break;
    must(got > 0 && pwrite(out, block, got, from) == got, "copy to", shadow);
    from += got;
  }
  struct stat copied;
  must(fstat(out, &copied) == 0 && (copied.st_size <= size || ftruncate(out, size) == 0), "truncate", shadow);
  if (in != fd) close(in);
  close(out);
}

/* Makes the directory's renames and removals durable. */
static void record_directory(const char *path, const char *shadow) {
  struct dirent *entry;
  char old_path[PATH_MAX * 2], new_path[PATH_MAX * 2];
  DIR *directory = opendir(shadow);
  must(directory != NULL, "list", shadow);
  while ((entry = readdir(directory)) != NULL) {
    if (entry->d_name[0] == '.') continue;
    snprintf(old_path, sizeof old_path, "%s/%s", shadow, entry->d_name);
    if (ends_with(old_path, RENAMED)) {
      snprintf(new_path, sizeof new_path, "%.*s", (int)(strlen(old_path) - strlen(RENAMED)), old_path);
      must(rename(old_path, new_path) == 0 || errno == ENOENT, "rename", old_path);
      continue;
    }
    snprintf(new_path, sizeof new_path, "%s/%s", path, entry->d_name);
    if (access(new_path, F_OK) != 0) unlink(old_path);
  }
  closedir(directory);
}

static void record_sync(int fd) {
  char link[64], path[PATH_MAX] = "", shadow[PATH_MAX];
  struct stat file;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) < 0 || !get_shadow_path(path, shadow) || fstat(fd, &file)) return;
  const char *ignored = getenv("POWER_LOSS_IGNORE_SUFFIX");
  if (ignored && *ignored && ends_with(path, ignored)) return;
  if (S_ISDIR(file.st_mode)) record_directory(path, shadow);
  else if (fd < MAX_FILES && written[fd].file == file.st_ino && access(shadow, F_OK) == 0)
    copy_range(fd, shadow, written[fd].from, written[fd].to, file.st_size);
  else if (file.st_nlink > 0) copy_range(fd, shadow, 0, file.st_size, file.st_size);
  if (fd < MAX_FILES) written[fd].file = 0;
}

/* A directory sync holds the lock so that no rename occurs before it is recorded. File syncs run in parallel. */
static int sync_and_record(const char *name, int fd) {
  struct stat file;
  int is_directory = fstat(fd, &file) == 0 && S_ISDIR(file.st_mode);
  if (is_directory) pthread_mutex_lock(&shadow_lock);
  int result = ((sync_function)dlsym(RTLD_NEXT, name))(fd), error = errno;
  if (!is_directory) pthread_mutex_lock(&shadow_lock);
  if (result == 0) record_sync(fd);
  pthread_mutex_unlock(&shadow_lock);
  errno = error;
  return result;
}

int fsync(int fd) { return sync_and_record("fsync", fd); }
int fdatasync(int fd) { return sync_and_record("fdatasync", fd); }

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
  static ssize_t (*real)(int, const void *, size_t, off64_t);
  if (!real) real = dlsym(RTLD_NEXT, "pwrite64");
  ssize_t done = real(fd, bytes, count, offset);
  struct stat file;
  int error = errno;
  if (done > 0 && fd < MAX_FILES && fstat(fd, &file) == 0) {
    int same_file = written[fd].file == file.st_ino;
    written[fd].from = same_file ? MIN(written[fd].from, offset) : offset;
    written[fd].to = same_file ? MAX(written[fd].to, offset + done) : offset + done;
    written[fd].file = file.st_ino;
  }
  errno = error;
  return done;
}

int rename(const char *from, const char *to) {
  static int (*real)(const char *, const char *);
  char old_path[PATH_MAX], new_path[PATH_MAX];
  if (!real) real = dlsym(RTLD_NEXT, "rename");
  if (!get_shadow_path(from, old_path) || !get_shadow_path(to, new_path)) return real(from, to);
  strncat(new_path, RENAMED, PATH_MAX - strlen(new_path) - 1);
  pthread_mutex_lock(&shadow_lock);
  int result = real(from, to), error = errno;
  /* If the file was never synced, a power loss leaves its new name with no content. */
  if (result == 0 && real(old_path, new_path) != 0) copy_range(-1, new_path, 0, 0, 0);
  pthread_mutex_unlock(&shadow_lock);
  errno = error;
  return result;
}
