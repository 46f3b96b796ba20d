//go:build uring

package ring

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"github.com/pawelgaczynski/giouring"
	"golang.org/x/sys/unix"
)

const (
	// requiredFeatures came with Linux 5.5, 5.11 and 5.13. The last is a proxy for multishot polls, which have no flag
	// of their own and appeared in the same release.
	requiredFeatures = giouring.FeatNoDrop | giouring.FeatExtArg | giouring.FeatRcrcTags

	// requiredKernel is the release that has all of them.
	requiredKernel = "5.13"
)

// setupParams is the kernel's struct io_uring_params. giouring.Params exports no fields, but is passed to the kernel
// and so has the same layout.
type setupParams struct {
	sqEntries, cqEntries, flags, sqThreadCPU, sqThreadIdle, features, wqFD uint32

	reserved [3]uint32
	offsets  [2][10]uint32
}

var _ [unsafe.Sizeof(setupParams{})]byte = [unsafe.Sizeof(giouring.Params{})]byte{}

// setupFlagChoices lists the setup flags to try, best first, with the Linux release that each needs. With the first,
// the kernel processes completions when the owner's thread next calls io_uring_enter, instead of interrupting it, and
// sets a flag while such work is waiting.
var setupFlagChoices = [...]uint32{
	giouring.SetupSingleIssuer | giouring.SetupDeferTaskrun | giouring.SetupTaskrunFlag, // 6.1
	giouring.SetupSingleIssuer | giouring.SetupCoopTaskrun,                              // 6.0
	giouring.SetupCoopTaskrun, // 5.19
	0,
}

// setupRing creates a disabled ring. The thread that enables it becomes its only issuer, so New can run on another
// thread. The error tells the operator what to change.
func setupRing(entries int, choices []uint32) (*giouring.Ring, uint32, error) {
	const always = giouring.SetupCQSize | giouring.SetupRDisabled
	var err error
	for _, choice := range choices {
		params := setupParams{flags: choice | always, cqEntries: uint32(entries) * completionQueueFactor}
		ring := giouring.NewRing()
		err = ring.QueueInitParams(uint32(entries), (*giouring.Params)(unsafe.Pointer(&params)))
		if errors.Is(err, unix.EINVAL) {
			continue // flags that this kernel doesn't know
		}
		if err != nil {
			break
		}
		if err = checkKernelSupport(ring, &params); err != nil {
			ring.QueueExit()
			return nil, 0, err
		}
		return ring, choice, nil
	}
	return nil, 0, explainSetupError(err, readEnvironment())
}

// checkKernelSupport returns an error if a feature that the backend needs is missing or blocked.
func checkKernelSupport(ring *giouring.Ring, params *setupParams) error {
	if missing := requiredFeatures &^ params.features; missing != 0 {
		return fmt.Errorf("kernel %s is too old for io_uring (features %#x are missing): Linux %s or newer is needed",
			kernelRelease(), missing, requiredKernel)
	}
	probe, err := ring.GetProbeRing()
	if err != nil {
		return fmt.Errorf("io_uring_register (probing supported operations): %w", err)
	}
	for _, op := range [...]uint8{giouring.OpRead, giouring.OpWrite, giouring.OpFsync, giouring.OpPollAdd} {
		if !probe.IsSupported(op) {
			return fmt.Errorf("kernel %s doesn't support io_uring operation %d", kernelRelease(), op)
		}
	}
	// A disabled ring returns EBADFD. Any other result means that a security filter intercepted the call.
	if _, err := ring.Enter(0, 0, 0, nil); !errors.Is(err, unix.EBADFD) {
		return fmt.Errorf("a security policy blocks io_uring_enter for this process (%w): run with a seccomp profile that allows io_uring_setup, "+
			"io_uring_enter and io_uring_register", err)
	}
	return nil
}

// environment holds the system settings that decide whether a process may use io_uring.
type environment struct {
	kernelRelease string
	// uringDisabledSysctl is /proc/sys/kernel/io_uring_disabled, empty where there is none (before 6.6).
	uringDisabledSysctl string
	// hasSeccompFilter reports whether a filter is installed.
	hasSeccompFilter bool
	// memlockLimitBytes is RLIMIT_MEMLOCK in bytes.
	memlockLimitBytes uint64
}

func readEnvironment() environment {
	env := environment{kernelRelease: kernelRelease()}
	if b, err := os.ReadFile("/proc/sys/kernel/io_uring_disabled"); err == nil {
		env.uringDisabledSysctl = strings.TrimSpace(string(b))
	}
	if b, err := os.ReadFile("/proc/self/status"); err == nil {
		for line := range strings.Lines(string(b)) {
			if value, ok := strings.CutPrefix(line, "Seccomp:"); ok {
				env.hasSeccompFilter = strings.TrimSpace(value) != "0"
			}
		}
	}
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit); err == nil {
		env.memlockLimitBytes = limit.Cur
	}
	return env
}

// explainSetupError says why io_uring_setup failed and what to change. The result wraps err.
func explainSetupError(err error, env environment) error {
	const call = "io_uring_setup"
	var what string
	switch {
	case errors.Is(err, unix.ENOSYS) && env.hasSeccompFilter:
		what = "a seccomp filter hides io_uring from this process, or kernel " + env.kernelRelease +
			" was built without it: run with a seccomp profile that allows io_uring_setup, io_uring_enter and io_uring_register"
	case errors.Is(err, unix.ENOSYS):
		what = "kernel " + env.kernelRelease + " has no io_uring (it needs " + requiredKernel + " or newer, built with CONFIG_IO_URING)"
	case errors.Is(err, unix.EPERM) && env.uringDisabledSysctl == "2":
		what = "io_uring is disabled on this machine: sysctl kernel.io_uring_disabled is 2, set it to 0"
	case errors.Is(err, unix.EPERM) && env.uringDisabledSysctl == "1":
		what = "io_uring is restricted to privileged processes: sysctl kernel.io_uring_disabled is 1, set it to 0 or add this " +
			"user's group to kernel.io_uring_group"
	case (errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES)) && env.hasSeccompFilter:
		what = "a seccomp filter blocks io_uring for this process (container runtimes install one): run with a profile that " +
			"allows io_uring_setup, io_uring_enter and io_uring_register"
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		what = "a security policy blocks io_uring for this process (SELinux, AppArmor or the like)"
	case errors.Is(err, unix.ENOMEM):
		what = "no memory for the rings: RLIMIT_MEMLOCK is " + memlockText(env.memlockLimitBytes) +
			" (ulimit -l); raise it, lower the number of rings or their entries, or add memory"
	case errors.Is(err, unix.EMFILE), errors.Is(err, unix.ENFILE):
		what = "too many open files: raise RLIMIT_NOFILE (ulimit -n)"
	case errors.Is(err, unix.EINVAL):
		what = "kernel " + env.kernelRelease + " rejects the basic io_uring setup flags: Linux " + requiredKernel + " or newer is needed"
	default:
		return fmt.Errorf("%s: %w", call, err)
	}
	return fmt.Errorf("%s (%s: %w)", what, call, err)
}

func memlockText(limit uint64) string {
	if limit == unix.RLIM_INFINITY {
		return "unlimited"
	}
	return strconv.FormatUint(limit>>10, 10) + " KiB"
}

func kernelRelease() string {
	var name syscall.Utsname
	if err := syscall.Uname(&name); err != nil {
		return "unknown"
	}
	var release []byte
	for _, c := range name.Release {
		if c == 0 {
			break
		}
		release = append(release, byte(c))
	}
	return string(release)
}

// flagNames renders the set-up flags that were chosen.
func flagNames(flags uint32) string {
	var names []string
	for _, f := range []struct {
		flag uint32
		name string
	}{
		{giouring.SetupSingleIssuer, "SINGLE_ISSUER"},
		{giouring.SetupDeferTaskrun, "DEFER_TASKRUN"},
		{giouring.SetupCoopTaskrun, "COOP_TASKRUN"},
		{giouring.SetupTaskrunFlag, "TASKRUN_FLAG"},
	} {
		if flags&f.flag != 0 {
			names = append(names, f.name)
		}
	}
	return strings.Join(names, "|")
}
