package bench

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
)

// linkKind says what connects the nodes of a host.
type linkKind string

// The kinds of links. The limit applies to each connection, or to all of them in total.
const (
	limitEach  linkKind = "each"
	limitTotal linkKind = "total"
	loopback   linkKind = "loopback"
)

const (
	// linkBytesPerSecond is so low that two CPUs can serve four times as much on three nodes.
	linkBytesPerSecond = 10e6
	linkDelay          = time.Millisecond
)

// isShaped reports whether the links have a delay and a limit.
func (k linkKind) isShaped() bool { return k == limitEach || k == limitTotal }

func (k linkKind) shape() shapedlink.Shape {
	return shapedlink.Shape{Delay: linkDelay, BytesPerSecond: linkBytesPerSecond, PerConnection: k == limitEach}
}
