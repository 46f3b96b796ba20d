package control

import (
	"context"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// CopyGroups needs the new share and any one source.
func (l link) CopyGroups(_ context.Context, topic string, from []protocol.Share) error {
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	if l.g.state.TopicByName(topic) == nil {
		return protocol.CodeUnknownTopic
	}
	if !slices.ContainsFunc(from, func(s protocol.Share) bool { return !l.w.groups[s.Group].down }) {
		return errUnreachable
	}
	return nil
}

func TestExtend_AnnouncesTheShareOnlyOnceItHasTheConsumerGroups(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.create("t", Placement{Groups: []string{"a"}})
	w.setDown("a", true)
	w.extend("t", "b")
	if shares := w.groups["c"].routes()[0].Shares; len(shares) != 1 {
		t.Fatalf("announced %v without the consumer groups", shares)
	}
	wantText(t, w.registry().Groups["b"].Problems, errUnreachable.Error())

	w.setDown("a", false)
	r := w.registry()
	if topic := r.Topics["t"]; !topic.Settled() || len(w.groups["c"].routes()[0].Shares) != 2 || len(r.Groups["b"].Problems) > 0 {
		t.Fatalf("after the founder's return: %+v, %+v", topic, r.Groups["b"])
	}
}
