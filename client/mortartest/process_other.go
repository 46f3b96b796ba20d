//go:build !linux

package mortartest

import "syscall"

func killedWithParent() *syscall.SysProcAttr { return nil }
