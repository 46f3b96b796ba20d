//go:build interop

package upgrade

import "testing"

func TestSoakTopicIDReuse_AfterEveryIDWasTaken(t *testing.T) {
	needRelease(t, oldest)
	reuseTopicID(oldest.deploy(t, threeNodes, current), current, 128)
}
