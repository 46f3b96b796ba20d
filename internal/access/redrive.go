package access

import (
	"strings"

	"github.com/mortarmq/mortarmq/protocol"
)

// tracksRedrive reports whether n is about the group whose position says which dead letters were redriven. Whoever may read the
// dead letters may see it; otherwise they would all look open.
func tracksRedrive(n Need) bool {
	return n.Group == protocol.RedriveGroup && strings.HasPrefix(n.Topic, protocol.DLQPrefix)
}
