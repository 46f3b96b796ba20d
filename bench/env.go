package bench

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Environment is what a figure means nothing without.
type Environment struct {
	Time       time.Time
	Commit     string
	Mortard    string // mortard --version
	Go         string
	Kernel     string
	CPU        string
	CPUs       int
	MemoryMiB  int
	FileSystem string
	Command    string
	Peers      []string `json:",omitempty"` // name: version, setting
	Java       string   `json:",omitempty"`
	// Skipped are the selected systems and rows that cannot run, as "name: reason".
	Skipped []string `json:",omitempty"`

	// repeated says that this is the less favorable of two runs.
	repeated bool
}

// ReadEnvironment describes this machine, the working tree and the brokers. It downloads the selected Java brokers if
// necessary. What can't be found out is left empty.
func ReadEnvironment(cfg *Config) *Environment {
	e := &Environment{
		Time:       time.Now().UTC().Truncate(time.Second),
		Commit:     output("git", "describe", "--always", "--dirty", "--abbrev=12"),
		Mortard:    output(cfg.Mortard, "--version"),
		Go:         runtime.Version(),
		CPUs:       runtime.NumCPU(),
		CPU:        cpuModel(),
		FileSystem: fileSystem(cfg.Dir),
		Command:    strings.Join(os.Args, " "),
	}
	if cfg.Release != "" {
		e.Peers = append(e.Peers, releaseName+": "+strings.ReplaceAll(output(cfg.Release, "--version"), "\n", "; "))
	}
	for _, p := range cfg.Peers {
		e.Peers = append(e.Peers, fmt.Sprintf("%s: %s; %s", p.Name, p.Version(&PeerOptions{Cache: cfg.Cache}), p.About))
	}
	for _, s := range cfg.versusSystems() {
		switch version, err := cfg.install(s.name); {
		case err != nil:
			e.Skipped = append(e.Skipped, fmt.Sprintf("%s: %v", s.name, err))
		case version != "":
			e.Peers = append(e.Peers, fmt.Sprintf("%s: %s; heap %d MiB", s.name, version, cfg.Versus.heapMiB()))
			e.Java, _, _ = strings.Cut(output("java", "--version"), "\n")
		}
	}
	for _, st := range cfg.steps() {
		if err := st.checkSupported(); err != nil {
			e.Skipped = append(e.Skipped, fmt.Sprintf("%s: %v", st.name, err))
		}
	}
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		e.Kernel = unix.ByteSliceToString(u.Release[:])
	}
	e.MemoryMiB = int(memoryBytes() >> 20)
	return e
}

// memoryBytes returns the machine's memory, or 0 if it is unknown.
func memoryBytes() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	return int64(info.Totalram * uint64(info.Unit))
}

// InMemory reports whether a directory is on a file system in memory, where nothing is durable.
func InMemory(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && (uint32(st.Type) == unix.TMPFS_MAGIC || uint32(st.Type) == unix.RAMFS_MAGIC)
}

// String is the heading of a report.
func (e *Environment) String() string {
	text := fmt.Sprintf("%s  commit %s  %s\n%s, %d CPUs (%s), %d MiB, Linux %s, %s\n%s",
		e.Time.Format(time.RFC3339), e.Commit, e.Mortard, e.Go, e.CPUs, e.CPU, e.MemoryMiB, e.Kernel, e.FileSystem, e.Command)
	lines := append([]string{text}, e.Peers...)
	if e.Java != "" {
		lines = append(lines, e.Java)
	}
	for _, reason := range e.Skipped {
		lines = append(lines, "not measured: "+reason)
	}
	return strings.Join(lines, "\n")
}

func output(name string, args ...string) string {
	out, err := exec.Command(name, args...).Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

func cpuModel() string {
	text, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return ""
	}
	for line := range bytes.Lines(text) {
		if rest, ok := bytes.CutPrefix(line, []byte("model name")); ok {
			return string(bytes.Trim(rest, " \t:\n"))
		}
	}
	return ""
}
