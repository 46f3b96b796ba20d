package client

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// awaitingResponse returns a Reader of sequences 1 to 5 and its stream, on which the first request is in flight.
func awaitingResponse(t *testing.T, log io.Writer) (*Reader, *fetchStream) {
	b := newFakeBroker(t)
	c := dialFake(t, b, WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	f := newFetcher(c, Topic{Name: "t"}, ReaderOptions{Partitions: []uint16{0}, StopAtEnd: true})
	f.nodeAddr = b.addr()
	f.scheduleNextFetch(&readCursor{PartitionRange: PartitionRange{Start: 1, Last: 5}, nextSequence: 1})
	s := newFetchStream(f, nil)
	s.openRequests[0] = &fetchRequest{cursor: f.acquireCursor(t.Context()), fromSequence: 1}
	s.awaitingResult <- s.openRequests[0]
	return &Reader{pages: f.pages, unfinishedPartitionCount: 1}, s
}

func TestReader_OvertakenByRetentionWarnsAndEnds(t *testing.T) {
	var log strings.Builder
	r, s := awaitingResponse(t, &log)
	frame := (&protocol.FetchResult{Start: 9, Next: 9, Oldest: 9, Last: 8}).AppendOK(nil)
	result, _, err := link.MatchResponse(protocol.OpFetch, protocol.OpOK, frame[protocol.HeaderSize:])
	if err := errors.Join(err, s.onResult(result)); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Next(t.Context()); !errors.Is(err, io.EOF) || !strings.Contains(log.String(), "from=1 count=8") {
		t.Errorf("error %v, log %q", err, log.String())
	}
	if err := s.onResult(result); !errors.Is(err, errUnrequestedFetch) {
		t.Errorf("a second result: %v", err)
	}
}

func TestReader_DamagedRecordIsNeitherReturnedNorSkipped(t *testing.T) {
	for _, sequence := range []byte{1, 200} {
		r, s := awaitingResponse(t, io.Discard)
		record := []byte{3: 52, 23: sequence, 55: 0} // an empty message with a checksum of 0
		err := s.onRecords((&protocol.Records{Records: record}).AppendFrame(nil)[protocol.HeaderSize:])
		if err == nil {
			_, err = r.Next(t.Context())
		}
		if !errors.Is(err, protocol.CodeBadBatch) {
			t.Errorf("sequence %d: %v", sequence, err)
		}
	}
}
