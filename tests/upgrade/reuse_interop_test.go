//go:build interop

package upgrade

import "testing"

func TestSoakTopicIDReuse_AfterEveryIDWasTaken(t *testing.T) {
	needRelease(t, newest)
	reuseTopicID(newest.deploy(t, threeNodes, current), current, 128)
}
