// Package vm runs tests as root under Debian's kernel in QEMU, with cgroup v2 and the TCP memory limits of a large host.
// The guest has a disk of its own, and no network but loopback.
package vm

import (
	"context"
	"debug/elf"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// imageVariable names the directory that tools/deps/vm-deps has filled.
const imageVariable = "MORTARMQ_TEST_VM"

const (
	maxCPUs        = 4
	memorySize     = "4G"
	diskSize       = "32G" // the file is sparse
	maxBootTime    = 15 * time.Second
	maxRunTime     = time.Hour
	poweredOffLine = "reboot: Power down"
	passedLine     = "vm: the tests have passed"
)

// setupScript precedes the tests. tcp_mem is what Linux chooses with 256 GiB, and the buffer sizes are its defaults
// since 6.16. The harness finds the repository's root by cmd/mortard. The broker's code is in RAM, because a full cgroup
// would otherwise evict and reread it for minutes before the kernel kills anything.
const setupScript = `set -e
echo 3090000 4120000 6180000 >/proc/sys/net/ipv4/tcp_mem
echo 4096 131072 33554432 >/proc/sys/net/ipv4/tcp_rmem
echo 4096 16384 4194304 >/proc/sys/net/ipv4/tcp_wmem
echo +cpu +io +memory >/sys/fs/cgroup/cgroup.subtree_control
ulimit -n 1048576
cd /disk
mkdir -p tmp cmd/mortard
cp mortard /bin
export PATH=/bin TMPDIR=/disk/tmp ` + harness.BinariesVariable + `=/bin
uname -sr
`

// Run runs a test program with the given arguments in a new guest, and fails the test unless it passes. mortard is the
// broker that the program starts. Both must be linked statically.
func Run(t *testing.T, program, mortard string, args ...string) {
	t.Helper()
	image := os.Getenv(imageVariable)
	if image == "" {
		t.Skip("this needs a virtual machine: run make soak-vm")
	}
	ctx, cancel := context.WithTimeout(t.Context(), maxRunTime)
	defer cancel()
	qemu := qemuCommand(ctx, image, chooseAccelerator(t, image),
		"-drive", "if=virtio,format=raw,cache=unsafe,file="+createDisk(t, program, mortard, args))
	var console strings.Builder
	qemu.Stdout = io.MultiWriter(&console, t.Output())
	qemu.Stderr = qemu.Stdout
	harness.Check(t, qemu.Run())
	switch output := console.String(); {
	case !strings.Contains(output, passedLine):
		t.Error("the tests have failed in the guest")
	case strings.Contains(output, "--- SKIP"), strings.Contains(output, "no tests to run"):
		t.Error("the guest has skipped tests")
	}
}

// chooseAccelerator returns KVM if it can boot the guest, which powers off at once without a disk. Inside some virtual
// machines, QEMU opens KVM and the guest then hangs.
func chooseAccelerator(t *testing.T, image string) string {
	ctx, cancel := context.WithTimeout(t.Context(), maxBootTime)
	defer cancel()
	if output, err := qemuCommand(ctx, image, "kvm").CombinedOutput(); !strings.Contains(string(output), poweredOffLine) {
		t.Logf("the guest did not boot with KVM (%v); emulating its CPUs", err)
		return "tcg"
	}
	return "kvm"
}

func qemuCommand(ctx context.Context, image, accelerator string, args ...string) *exec.Cmd {
	qemu := exec.CommandContext(ctx, "qemu-system-x86_64",
		"-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio", "-nic", "none", "-accel", accelerator,
		"-cpu", "Westmere", // it has instructions for CRC and AES, but no AVX, which is slow to emulate
		"-smp", fmt.Sprint(min(runtime.NumCPU(), maxCPUs)), "-m", memorySize,
		"-kernel", filepath.Join(image, "vmlinuz"), "-initrd", filepath.Join(image, "initrd"),
		"-append", "console=ttyS0 quiet panic=-1 mitigations=off init_on_alloc=0 tsc=reliable no_timer_check")
	qemu.Args = append(qemu.Args, args...)
	qemu.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return qemu
}

// createDisk returns the image of a file system with the programs, and the script that the guest runs.
func createDisk(t *testing.T, program, mortard string, args []string) string {
	files := t.TempDir()
	copyProgram(t, program, filepath.Join(files, "test"))
	copyProgram(t, mortard, filepath.Join(files, "mortard"))
	script := setupScript + "./test -test.v"
	for _, arg := range args {
		script += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	script += "\necho " + passedLine + "\n"
	harness.Check(t, os.WriteFile(filepath.Join(files, "run"), []byte(script), 0o600))
	disk := filepath.Join(t.TempDir(), "disk")
	harness.Run(t, "/sbin/mkfs.ext4", "-q", "-E", "assume_storage_prezeroed=1", "-d", files, disk, diskSize)
	return disk
}

func copyProgram(t *testing.T, from, to string) {
	program, err := elf.Open(from)
	harness.Check(t, err)
	defer program.Close()
	if program.Section(".interp") != nil {
		t.Fatalf("%s needs a C library, which the guest lacks: build it with CGO_ENABLED=0", from)
	}
	harness.Run(t, "cp", from, to)
}
