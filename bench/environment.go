package bench

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// ReadEnvironment describes this machine, the working tree and the brokers. It downloads the selected peers if
// necessary. What can't be found out is left empty.
func ReadEnvironment(cfg *Config) *results.Environment {
	e := &results.Environment{
		Time:       time.Now().UTC().Truncate(time.Second),
		Commit:     output("git", "describe", "--always", "--dirty", "--abbrev=12"),
		Mortard:    output(cfg.Mortard, "--version"),
		Go:         runtime.Version(),
		CPUs:       runtime.NumCPU(),
		CPU:        machine.CPUModel(),
		FileSystem: machine.FileSystem(cfg.Dir),
		Command:    strings.Join(os.Args, " "),
	}
	if cfg.Base != "" {
		e.Peers = append(e.Peers, systems.Base+": "+strings.ReplaceAll(output(cfg.Base, "--version"), "\n", "; "))
	}
	for _, name := range cfg.selectedSystems() {
		switch version, err := cfg.install(name); {
		case err != nil:
			e.Skipped = append(e.Skipped, fmt.Sprintf("%s: %v", name, err))
		case version != "" && systems.IsJavaBroker(name):
			e.Peers = append(e.Peers, fmt.Sprintf("%s: %s; heap %d MiB", name, version, cfg.Heap()))
			e.Java, _, _ = strings.Cut(output("java", "--version"), "\n")
		case version != "":
			e.Peers = append(e.Peers, name+": "+version)
		}
	}
	for _, st := range cfg.steps() {
		if err := st.CheckSupported(); err != nil {
			e.Skipped = append(e.Skipped, fmt.Sprintf("%s: %v", st.Name, err))
		}
	}
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		e.Kernel = unix.ByteSliceToString(u.Release[:])
	}
	e.MemoryMiB = int(machine.MemoryBytes() >> 20)
	return e
}

func output(name string, args ...string) string {
	out, err := exec.Command(name, args...).Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}
