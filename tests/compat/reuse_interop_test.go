//go:build interop

package compat

import "testing"

func TestInteropTopicIDReuse_AfterEveryIDWasTaken(t *testing.T) {
	needRelease(t, oldest)
	reuseTopicID(oldest.deploy(t, threeNodes, current), current, 128)
}
