package machine

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Times reads the first line of /proc/stat (proc(5)): user, nice, system, idle, iowait, irq, softirq, steal in
// ticks of 10 ms.
func Times() (busy, idle, stolen float64, err error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, 0, err
	}
	line, _, _ := bytes.Cut(text, []byte("\n"))
	f := strings.Fields(string(line))
	if len(f) < 9 || f[0] != "cpu" {
		return 0, 0, 0, fmt.Errorf("unexpected format of /proc/stat: %q", line)
	}
	for i, text := range f[1:9] {
		v, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return 0, 0, 0, fmt.Errorf("unexpected format of /proc/stat: %q", line)
		}
		switch i {
		case 3, 4:
			idle += v / 100
		case 7:
			stolen += v / 100
		default:
			busy += v / 100
		}
	}
	return busy, idle, stolen, nil
}

// MemoryBytes returns the machine's memory, or 0 if it is unknown.
func MemoryBytes() int64 {
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) != nil {
		return 0
	}
	return int64(info.Totalram * uint64(info.Unit))
}

// CPUModel returns the name of the processor, or "" if it is unknown.
func CPUModel() string {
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
