//go:build !linux

package mortartest

import "syscall"

func killWithParentAttr() *syscall.SysProcAttr { return nil }
