package messages

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// onlyHiddenLettersLeft reports whether the group has finished every dead letter up to the end that the user may see.
// The broker keeps the others for another user, so --exit-empty must not wait for them. After an error it reports
// false, and the next poll tries again.
func (w *endWatch) onlyHiddenLettersLeft(ctx context.Context) bool {
	if !strings.HasPrefix(w.topic, protocol.DLQPrefix) {
		return false
	}
	s, err := admin.New(w.inv).AllUnsettled(ctx, w.topic, w.group)
	if err != nil {
		return false
	}
	g, ok := s.Group(w.topic, w.group)
	if !ok || g.InFlight > 0 || len(g.Partitions) < len(w.end) {
		return false
	}
	for i := range w.end {
		if !w.finishedVisibleLetters(ctx, i, &g.Partitions[i]) {
			return false
		}
	}
	if g.Waiting > 0 {
		w.inv.Note("%s", dlq.HiddenText(g.Waiting))
	}
	return true
}

// finishedVisibleLetters reads a partition until it finds a dead letter that the group has not finished.
func (w *endWatch) finishedVisibleLetters(ctx context.Context, partition int, progress *stat.GroupPartition) bool {
	ctx, cancel := w.inv.RequestContext(ctx)
	defer cancel()
	r, err := w.client.NewReader(ctx, w.topic, client.ReaderOptions{
		From: client.AtSequence(progress.AckFloor + 1), Partitions: []uint16{uint16(partition)}, StopAtEnd: true,
	})
	if err != nil {
		return false
	}
	defer r.Close()
	for {
		m, err := r.Next(ctx)
		switch {
		case err != nil:
			return errors.Is(err, io.EOF)
		case m.Sequence > w.end[partition]:
			return true
		case !admin.Settled(progress, m.Sequence):
			return false
		}
	}
}
