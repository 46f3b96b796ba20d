package mortartest

import "syscall"

// killWithParentAttr makes the kernel kill the broker if the test binary ends without its cleanup, as after a timeout.
func killWithParentAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
