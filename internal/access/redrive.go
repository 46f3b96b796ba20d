package access

import (
	"strings"
	"unsafe"

	"github.com/mortarmq/mortarmq/protocol"
)

// tracksRedrive reports whether n is about the group whose position says which dead letters were redriven. Whoever may read the
// dead letters may see it; otherwise they would all look open.
func tracksRedrive(n Need) bool {
	return n.Group == protocol.RedriveGroup && strings.HasPrefix(n.Topic, protocol.DLQPrefix)
}

// MayConsume is Allowed for reading a topic whose name is borrowed. It does not allocate, so it can be called for each
// dead letter. The empty name matches only the pattern "*".
func (s *Session) MayConsume(topic []byte) bool {
	return s.principal().Consume.Match(unsafe.String(unsafe.SliceData(topic), len(topic)))
}

// MayReadErrors reports whether the user may see the texts with which consumers have failed messages of a topic. Such
// texts often quote the message, and in a dead-letter topic that may come from any topic.
func (s *Session) MayReadErrors(topic string) bool {
	if strings.HasPrefix(topic, protocol.DLQPrefix) {
		return s.principal().Consume.all()
	}
	return s.Allowed(Need{Action: Read, Topic: topic})
}
