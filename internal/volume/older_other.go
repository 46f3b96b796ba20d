//go:build !linux

package volume

// Older cannot tell on systems that run no broker.
func (OS) Older(_, _ string) bool { return false }
