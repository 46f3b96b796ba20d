package cgroup

import (
	"errors"
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"
)

// MemoryLimit returns the lowest limit of the process's cgroup (v1 or v2) and its ancestors, or math.MaxInt64.
// memory.high counts as a limit, because the kernel stalls a process above it. With an error, such as a lack of file
// descriptors, the result may be too high.
func MemoryLimit(root fs.FS) (int64, error) {
	r := limitReader{root: root, lowest: math.MaxInt64}
	for line := range strings.Lines(r.read("proc/self/cgroup")) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controller, group, _ := strings.Cut(line, ":")
		if controller != "" && controller != "memory" {
			continue
		}
		for group = path.Clean("/" + group); ; group = path.Dir(group) {
			dir := path.Join("sys/fs/cgroup", controller, group)
			if controller == "" {
				r.lowerTo(r.read(dir + "/memory.max"))
				r.lowerTo(r.read(dir + "/memory.high"))
			} else if r.readVersion1(dir) {
				break
			}
			if group == "/" {
				break
			}
		}
	}
	return r.lowest, r.err
}

// limitReader finds the lowest of the limits in several files.
type limitReader struct {
	root   fs.FS
	lowest int64
	err    error
}

// read returns the text of a file. One that is missing or forbidden is empty.
func (r *limitReader) read(name string) string {
	text, err := fs.ReadFile(r.root, name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		r.err = err
	}
	return string(text)
}

func (r *limitReader) lowerTo(text string) {
	if n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil { // "max" is no limit
		r.lowest = min(r.lowest, n)
	}
}

// readVersion1 reads a cgroup's limits, and reports whether they cover its ancestors. That includes the ancestors that
// a container cannot see.
func (r *limitReader) readVersion1(dir string) (coversAncestors bool) {
	r.lowerTo(r.read(dir + "/memory.limit_in_bytes"))
	for line := range strings.Lines(r.read(dir + "/memory.stat")) {
		if value, ok := strings.CutPrefix(line, "hierarchical_memory_limit "); ok {
			r.lowerTo(value)
			return true
		}
	}
	return false
}
