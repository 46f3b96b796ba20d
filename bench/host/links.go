package host

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/shapedlink"
)

// LinkKind says what connects the nodes of a host.
type LinkKind string

// The kinds of links. The limit applies to each connection, or to all of them in total.
const (
	LimitEach  LinkKind = "each"
	LimitTotal LinkKind = "total"
	Loopback   LinkKind = "loopback"
)

const (
	// LinkBytesPerSecond is so low that two CPUs can serve four times as much on three nodes.
	LinkBytesPerSecond = 10e6
	linkDelay          = time.Millisecond
)

// IsShaped reports whether the links have a delay and a limit.
func (k LinkKind) IsShaped() bool { return k == LimitEach || k == LimitTotal }

func (k LinkKind) shape() shapedlink.Shape {
	return shapedlink.Shape{Delay: linkDelay, BytesPerSecond: LinkBytesPerSecond, PerConnection: k == LimitEach}
}
