package mortartest

import "syscall"

// killedWithParent makes the kernel kill the broker if the test binary ends without its cleanup, as after a timeout.
func killedWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
