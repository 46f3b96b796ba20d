//go:build interop

package compat

import "testing"

func TestInteropTopicIDReuse_AfterEveryIDWasTaken(t *testing.T) {
	needRelease(t)
	reuseTopicID(deploy(t, threeNodes, current), current, 128)
}
