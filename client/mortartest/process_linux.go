package mortartest

import "syscall"

// killedWithParent covers a test binary that ends without its cleanup, as after a timeout.
func killedWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
