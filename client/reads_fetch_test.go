package client

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestFetchResponse_CrossesGapsOnlyIfItAskedForThem(t *testing.T) {
	const messages, gap = 100, 1 << 24
	var records [][]byte
	for i := range uint64(messages) {
		records = append(records, storedRun((i+1)*gap, 1))
	}
	payload := recordsFrame(records...)[protocol.HeaderSize:]

	var f fetchResponse
	if err := f.decode(payload, 1); err != nil || len(f.messages) != messages || cap(f.messages) > 4*messages {
		t.Errorf("%d messages in a list for %d: %v", len(f.messages), cap(f.messages), err)
	}
}
