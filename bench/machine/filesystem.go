package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// mount is a line of /proc/mounts (proc(5)).
type mount struct {
	device, point, kind string
	options             []string
}

// FileSystem names the mount that holds dir, and after a semicolon its traits. It returns "" if it finds none.
func FileSystem(dir string) string {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return ""
	}
	if target, err := filepath.EvalSymlinks(dir); err == nil {
		dir = target
	}
	root := os.DirFS("/")
	m := findMount(root, dir)
	if m.point == "" {
		return ""
	}
	return fmt.Sprintf("%s on %s (%s); %s", m.kind, m.device, m.point, m.traits(root, blockDevice(dir)))
}

// findMount returns the innermost mount that holds an absolute path.
func findMount(root fs.FS, path string) (best mount) {
	text, _ := fs.ReadFile(root, "proc/mounts") // without it, nothing is found
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 4 {
			continue
		}
		m := mount{fields[0], fields[1], fields[2], strings.Split(fields[3], ",")}
		inside := m.point == "/" || strings.HasPrefix(path+"/", m.point+"/")
		if inside && len(m.point) >= len(best.point) {
			best = m
		}
	}
	return best
}

// blockDevice returns the kernel's name of the device that holds path, or "". /proc/mounts may have an alias instead,
// such as /dev/root.
func blockDevice(path string) string {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return ""
	}
	target, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		return ""
	}
	return filepath.Base(target)
}

// traits says whether the file system has a journal, which adds flushes to a write of new blocks, and whether it
// discards freed blocks, which makes removals slow.
func (m mount) traits(root fs.FS, device string) string {
	discard := "no discard"
	if slices.ContainsFunc(m.options, func(option string) bool { return strings.HasPrefix(option, "discard") }) {
		discard = "discard"
	}
	switch m.kind {
	case "xfs":
		return "journal, " + discard
	case "ext4":
		return ext4Journal(root, device) + ", " + discard
	case "overlay": // the file system below it decides
		return "journal and discard unknown"
	default:
		return discard
	}
}

func ext4Journal(root fs.FS, device string) string {
	switch task, err := fs.ReadFile(root, "sys/fs/ext4/"+device+"/journal_task"); {
	case err != nil:
		return "journal unknown"
	case strings.TrimSpace(string(task)) == "<none>":
		return "no journal"
	default:
		return "journal"
	}
}

// InMemory reports whether a directory is on a file system in memory, where nothing is durable.
func InMemory(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && (uint32(st.Type) == unix.TMPFS_MAGIC || uint32(st.Type) == unix.RAMFS_MAGIC)
}

// FreeBytes returns the free space of dir's file system.
func FreeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, err
	}
	return int64(st.Bavail) * st.Bsize, nil
}

// FlushFileSystem writes the dirty pages of the file system that holds path.
func FlushFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	if err := errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()); err != nil {
		return fmt.Errorf("flush %s: %w", path, err)
	}
	return nil
}
