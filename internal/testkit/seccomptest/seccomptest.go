// Package seccomptest runs a test in a process that lacks some system calls, as on an older kernel or in a container.
package seccomptest

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// childVariable is set in the process that gets the filter.
const childVariable = "MORTARMQ_TEST_SECCOMP"

// Forbid runs the calling top-level test again in a child process, and returns false. In the child it makes the system
// calls fail with errno, and returns true.
func Forbid(t *testing.T, errno unix.Errno, calls ...uint32) (inChild bool) {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		for _, call := range calls {
			Install(t, call, errno)
		}
		return true
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), childVariable+"=1")
	out, err := cmd.CombinedOutput()
	switch {
	case err == nil && bytes.Contains(out, []byte("--- SKIP: "+t.Name()+" ")):
		t.Skip(skipReason(out))
	case err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")):
		t.Errorf("under the filter: %v\n%s", err, out)
	}
	return false
}

var logMessage = regexp.MustCompile(`(?m)^\s+\w+\.go:\d+: (.*)$`)

// skipReason returns the last message in the output of a skipped test.
func skipReason(out []byte) (reason string) {
	for _, message := range logMessage.FindAllSubmatch(out, -1) {
		reason = string(message[1])
	}
	return reason
}

// Install makes a system call fail with errno in the whole process from now on.
func Install(t *testing.T, call uint32, errno unix.Errno) {
	t.Helper()
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0}, // the number is the first field of struct seccomp_data
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(errno)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	_, _, failure := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC,
		uintptr(unsafe.Pointer(&filter)))
	if failure != 0 {
		t.Fatal(failure)
	}
}
